/*
 * The lease protocol for one exclusive lock, with a client, a rival and a succession of leaders.
 *
 * In any conflict, the earlier holder relies on a hold that has ended. The client plays that part and follows every rule. The
 * rival is the worst case of the later holder: it relies on its hold from the instant of the grant.
 *
 * Time passes in ticks, with the client's clock at its slowest and every server's at its fastest; clocks.pml varies the rates. Any
 * step can be delayed for any number of ticks, and any message can be lost. Raft is taken as given: there is one log, a leader
 * starts with all committed commands, and a deposed leader cannot confirm its term.
 */

#include "harness.pml"

#define SETTINGS(X) \
  X(TTL)       /* in ticks, like all times */ \
  X(IMPLICIT)  /* 1: the lease is implicit */ \
  X(IN_FLIGHT) /* concurrent renewals: 1 or 2 */ \
  X(FAILOVER)  /* 1: leaders write marks, and change any number of times */ \
  X(DEPOSED)   /* 1: the previous leader keeps running; it knows only the lease, so omit RECALL and MAX_HOLD */ \
  X(RECALL)    /* if not 0, the hold can be recalled any number of times, with a time of zero or RECALL */ \
  X(MAX_HOLD)  /* the maximum hold time, or 0 */ \
  X(DOUBT)     /* 1: the client uses MaxDoubt, which requires IMPLICIT */ \
  X(LOSSES)    /* how many other holds the lease can lose */
SETTINGS(declare)

#define MISTAKES(X) \
  X(late_grant)                    /* a grant gets its explicit lease's current deadline, unverified, as in 1fb0b80 */ \
  X(grant_counted_from_response)   /* an implicit lease counts from the grant's arrival */ \
  X(renewal_counted_from_response) /* a renewal counts from its response */ \
  X(limit_counted_from_response)   /* the maximum hold time counts from the grant's arrival */ \
  X(any_renewal_vouches)           /* a renewal vouches for a grant that arrived after it was sent */ \
  X(shortened_grant_unverified)    /* a retry assumes the full TTL, although its grant reports less */ \
  X(unlisted_loss_ignored)         /* verification trusts an incomplete list of losses */ \
  X(loss_not_final)                /* a renewal revives a hold whose deadline has passed */ \
  X(resume_on_old_response)        /* a response that is a TTL old ends the doubt, and counts from its arrival */ \
  X(resume_ignores_recall)         /* the client ignores a recall in the response that ends the doubt */ \
  X(resume_ignores_limit)          /* the client ignores the maximum hold time in that response */ \
  X(no_term_confirmation)          /* a leader renews without confirming its term */ \
  X(mark_not_cleared)              /* a renewal leaves the mark in the log */ \
  X(uncommitted_mark_ignored)      /* a renewal clears only a mark that has been committed */ \
  X(stale_command_applied)         /* a mark or expiry takes effect in a later term */ \
  X(renewal_during_expiry)         /* a lease is renewed although its expiry has been proposed */ \
  X(recall_ignores_lease)          /* a recall ends a hold before the lease's deadline */ \
  X(recall_not_reported)           /* renewals omit the recall */ \
  X(recall_hides_limit)            /* a recall's remaining time ignores the maximum hold time */ \
  X(failover_shortens_recall)      /* a new leader gives a recalled hold less than a TTL */ \
  X(limit_not_reported)            /* renewals omit the maximum hold time */
MISTAKES(declare)

#define LISTED 1     /* the losses that a renewal lists; 64 in the product */
#define UNLIMITED 99 /* a countdown that does not run */
#define countDown(left) left = (left == UNLIMITED -> UNLIMITED : minus(left, 1))

mtype = { SENT, RECEIVED, CONFIRMED, CLEARING, PARKED, ANSWERED, RECALLED, LIMITED };

/* A KeepAlive and its response. The stage is 0 if there is none. */
typedef Renewal {
  mtype stage;
  byte age;       /* since the client sent it */
  byte waited;    /* since the leader received it */
  bit vouches;    /* it was sent after the grant arrived */
  bit atDeposed;
  mtype entry;    /* RECALLED, LIMITED or 0 */
  byte remaining;
  byte lostCount;
  bit listsLoss   /* the list of losses includes the hold */
};
Renewal renewal[2]; /* the newer one first, which halves the states */

/* The current attempt of the Acquire, and its response. */
typedef Attempt {
  mtype stage;
  byte age;
  bit shortened; /* the grant reports less than the full TTL */
  bit queued     /* it was granted when the rival released */
};
Attempt attempt;

inline forgetRenewal(r) {
  r.stage = 0; r.age = 0; r.waited = 0; r.vouches = 0; r.atDeposed = 0; r.entry = 0; r.remaining = 0; r.lostCount = 0; r.listsLoss = 0
}

inline moveRenewal(from, to) {
  to.stage = from.stage; to.age = from.age; to.waited = from.waited; to.vouches = from.vouches; to.atDeposed = from.atDeposed;
  to.entry = from.entry; to.remaining = from.remaining; to.lostCount = from.lostCount; to.listsLoss = from.listsLoss;
  forgetRenewal(from)
}

inline forgetAttempt() { attempt.stage = 0; attempt.age = 0; attempt.shortened = 0; attempt.queued = 0 }

#include "server.pml"
#include "client.pml"

/* At the age of one TTL, a renewal can no longer extend the client's deadlines. It is dropped, unless a client in doubt could receive it. */
inline ageRenewal(r) {
  if
  :: r.stage && (r.age + 1 < TTL || DOUBT) ->
    r.age = min(r.age + 1, TTL);
    r.waited = (r.stage == SENT || r.stage == ANSWERED -> 0 : min(r.waited + 1, TTL))
  :: else -> forgetRenewal(r)
  fi
}

inline tick() {
  ageRenewal(renewal[0]);
  ageRenewal(renewal[1]);
  attempt.age = (IMPLICIT && attempt.stage -> min(attempt.age + 1, TTL) : 0);
  tickLeader();
  tickClient()
}

inline noteOutage() { client.doubt = (client.doubt && leader.leaseLeft == 0 -> AFTER_OUTAGE : client.doubt) }

inline noteResumedMarks() {
  reachedIf(clientRelies && leader.leaseLeft < TTL, lease_resumes_from_mark);
  reachedIf(clientRelies && state.recallMark, recall_resumes_from_mark);
  reachedIf(clientRelies && state.limitMark, limit_resumes_from_mark)
}

#define RENEWAL_STEPS(r) \
  :: step(r.stage == SENT, r.stage = RECEIVED) \
  :: step(r.stage == SENT && deposed.running, r.stage = RECEIVED; r.atDeposed = 1; reached(renewal_at_deposed_leader)) \
  :: step(r.stage == RECEIVED && DEPOSED && (!r.atDeposed || planted(no_term_confirmation)), r.stage = CONFIRMED) \
  :: step(r.stage == (DEPOSED -> CONFIRMED : RECEIVED), handleRenewal(r)) \
  :: step(r.stage == CLEARING && !leader.proposal, commitClear(r)) \
  :: step(r.stage == ANSWERED, receiveRenewal(r)) \
  :: step(r.stage, forgetRenewal(r))

active proctype protocol() {
  d_step {
    SETTINGS(configure)
    MISTAKES(configure)
    if
    :: !IMPLICIT -> state.leaseLive = 1; leader.leaseLeft = TTL; client.leaseLeft = trusted(TTL)
    :: else
    fi
  }
  do
  :: clientRelies && state.rivalHolds -> assert(!(clientRelies && state.rivalHolds))
  :: step(true, tick())

  :: step(client.phase <= REQUESTING && !attempt.stage, sendAcquire())
  :: step(attempt.stage == SENT && !leader.proposal, commitAcquire())
  :: step(attempt.stage, forgetAttempt())
  :: step(attempt.stage == ANSWERED && mayUseUnverified, acceptGrant(HOLDING))
  :: step(attempt.stage == ANSWERED && !planted(late_grant), acceptGrant(VERIFYING))
  :: step(client.phase == CHECKING, checkStillGranted())
  :: step(client.phase == CHECKED, client.phase = HOLDING)
  :: step(client.doubt, giveUp(); client.phase = LOST_AFTER_USE)

  :: step(mayRenew && !renewal[0].stage, sendRenewal(renewal[0]))
  :: step(mayRenew && renewal[0].stage && !renewal[1].stage && IN_FLIGHT > 1, moveRenewal(renewal[0], renewal[1]); sendRenewal(renewal[0]))
  RENEWAL_STEPS(renewal[0])
  RENEWAL_STEPS(renewal[1])

  :: step(mayPropose && leader.leaseLeft == 0, leader.proposal = EXPIRE)
  :: step(mayPropose && leader.leaseLeft > 0 && FAILOVER, proposeMark())
  :: step(leader.proposal, commit(leader))
  :: step(deposed.proposal, commitStale())
  :: step(FAILOVER && state.leaseLive, noteOutage(); failOver(); noteResumedMarks())

  :: step(RECALL && state.hold == HELD, recall(0))
  :: step(RECALL && state.hold == HELD, recall(RECALL))
  :: step(FAILOVER && state.recalled && leader.recallLeft > 0, state.recallMark = leader.recallLeft)
  :: step(FAILOVER && isLimited && leader.limitLeft > 0, state.limitMark = leader.limitLeft)
  :: step(state.recalled && leader.recallLeft == 0, loseHold(); reached(recall_ends_hold))
  :: step(isLimited && leader.limitLeft == 0, loseHold(); reached(limit_ends_hold))
  :: step(state.leaseLive && otherLosses < LOSSES, state.lostCount++)

  :: step(!state.rivalHolds && state.hold != HELD, state.rivalHolds = 1; reachedIf(client.phase == LOST_AFTER_USE, rival_after_client))
  :: step(state.rivalHolds && !leader.proposal, releaseRival())
  od
}
