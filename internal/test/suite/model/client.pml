/* The client of protocol.pml. A comment that names a function refers to the package client. */

#define IDLE 0
#define REQUESTING 1
#define VERIFYING 2 /* the grant waits for a renewal sent after its arrival */
#define CHECKING 3  /* that renewal omitted losses, so the Acquire is repeated */
#define CHECKED 4   /* the response to that Acquire is on its way */
#define HOLDING 5
#define LOST 6
#define LOST_AFTER_USE 7

/* The values of Client.doubt, other than 0. The protocol treats both alike. */
#define IN_DOUBT 1
#define AFTER_OUTAGE 2 /* a leader has since taken over a lease that would have expired */

typedef Client {
  byte phase;
  byte leaseLeft;               /* session.deadline */
  byte vouchedLeft = UNLIMITED; /* leaseSnapshot.deadline, and then Lock.vouchedUntil */
  byte limitLeft = UNLIMITED;   /* holdLimit.until */
  bit recalled;
  byte recallLeft;              /* Lock.trustedUntil */
  byte doubt;                   /* session.doubt */
  byte capLeft = UNLIMITED;     /* holdLimit.latest; only with DOUBT */
  bit capped;                   /* holdLimit.isCapped */
  bit sawRecall;                /* the last renewal before the grant reported its recall */
  byte lossCount                /* as of the first attempt */
};
Client client;

/* trusted is for how many ticks the client's slow clock lets it rely on a time that the server measured on its fast one. */
#define onSlowClock(duration) (((duration) + SLOW - 1) / SLOW)
#define trusted(ticks) onSlowClock(safe((ticks) * FAST))

/* clientDeadline follows Lock.deadline. */
#define limitEnd (client.capped -> min(client.limitLeft, client.capLeft) : client.limitLeft)
#define holdDeadline (client.recalled -> client.recallLeft : limitEnd)
#define clientDeadline min(min(client.leaseLeft, client.vouchedLeft), holdDeadline)
#define clientRelies (client.phase == HOLDING && !client.doubt && client.leaseLeft && client.vouchedLeft && holdDeadline)

/* mayDoubt follows session.lossTime. The client can also give up at any time in doubt, which covers every value of MaxDoubt. */
#define mayDoubt (DOUBT && client.phase == HOLDING && !client.recalled && client.limitLeft && client.capLeft)

/* The client renews at any time, and may verify any grant. It must verify a shortened or recalled one; the other doubts only save time. */
#define hasGrant (client.phase >= VERIFYING && client.phase <= HOLDING)
#define mayRenew (hasGrant || (!IMPLICIT && client.phase < VERIFYING))
#define mayUseUnverified (!client.sawRecall && (!attempt.shortened || planted(shortened_grant_unverified)))

hidden byte relied, before, promised, since, resumed; /* each lives for one step */

/* A loss is final, so the client's messages no longer matter. */
inline giveUp() {
  client.phase = LOST;
  client.leaseLeft = 0; client.vouchedLeft = 0; client.limitLeft = 0; client.recalled = 0; client.recallLeft = 0;
  client.sawRecall = 0; client.lossCount = 0; client.doubt = 0; client.capLeft = 0; client.capped = 0;
  forgetAttempt();
  forgetRenewal(renewal[0]);
  forgetRenewal(renewal[1])
}

/* checkDeadlines follows expireSession and expireLock. An implicit lease has no session until its grant is verified. */
inline checkDeadlines() {
  if
  :: client.phase <= VERIFYING && !IMPLICIT && client.leaseLeft == 0 -> giveUp()
  :: client.phase > VERIFYING && hasGrant && clientDeadline == 0 && !planted(loss_not_final) ->
    if
    :: mayDoubt -> client.doubt = max(client.doubt, IN_DOUBT); client.capped = MAX_HOLD > 0
    :: else ->
      reachedIf(client.doubt && client.recalled, recall_ends_doubt);
      reachedIf(client.doubt && client.capLeft == 0, limit_ends_doubt);
      reachedIf(client.capped && !client.recalled && client.leaseLeft && client.limitLeft, doubt_counts_toward_limit);
      giveUp()
    fi
  :: else
  fi
}

inline tickClient() {
  relied = clientRelies;
  countDown(client.leaseLeft); countDown(client.vouchedLeft); countDown(client.limitLeft); countDown(client.recallLeft); countDown(client.capLeft);
  checkDeadlines();
  client.phase = (relied && client.phase == LOST -> LOST_AFTER_USE : client.phase)
}

inline sendAcquire() {
  if
  :: client.phase == IDLE ->
    client.phase = REQUESTING;
    client.vouchedLeft = (IMPLICIT -> UNLIMITED : client.leaseLeft);
    client.limitLeft = (MAX_HOLD -> trusted(MAX_HOLD) : UNLIMITED)
  :: else
  fi;
  attempt.stage = SENT
}

/* acceptGrant follows join and startSession. */
inline acceptGrant(next) {
  if
  :: IMPLICIT && next == HOLDING -> client.leaseLeft = minus(trusted(TTL), (planted(grant_counted_from_response) -> 0 : attempt.age))
  :: !IMPLICIT && (client.vouchedLeft >= client.leaseLeft || planted(late_grant)) -> client.vouchedLeft = UNLIMITED
  :: else
  fi;
  if
  :: MAX_HOLD && planted(limit_counted_from_response) -> client.limitLeft = trusted(MAX_HOLD)
  :: else
  fi;
  client.capLeft = (DOUBT && MAX_HOLD -> onSlowClock(MAX_HOLD * FAST) : UNLIMITED);
  reachedIf(state.hold == ENDED, grant_arrives_after_loss);
  client.phase = next; client.sawRecall = 0;
  reachedIf(attempt.queued && clientRelies, client_after_rival);
  forgetAttempt();
  client.lossCount = (next == HOLDING -> 0 : client.lossCount);
  checkDeadlines()
}

inline checkStillGranted() {
  if
  :: state.hold == HELD -> client.phase = CHECKED; reached(repeated_acquire_finds_hold)
  :: else -> giveUp(); reached(repeated_acquire_finds_loss)
  fi
}

inline sendRenewal(r) { r.stage = SENT; r.vouches = hasGrant || planted(any_renewal_vouches) }

/* applyToLock follows the function of that name, holdLimit.apply and applyRecall. */
inline applyToLock(r) {
  client.vouchedLeft = (r.vouches -> UNLIMITED : min(client.vouchedLeft, before));
  if
  :: !client.recalled && r.entry == LIMITED ->
    client.limitLeft = (client.limitLeft == UNLIMITED -> promised : client.limitLeft);
    client.limitLeft = max(client.limitLeft, minus(trusted(r.remaining), since))
  :: !client.recalled && !r.entry && r.vouches -> client.limitLeft = UNLIMITED
  :: r.entry == RECALLED ->
    client.recallLeft = (client.recalled -> client.recallLeft : promised);
    client.recalled = 1; client.limitLeft = UNLIMITED;
    /* From one TTL up, the lease's deadline comes first. */
    client.recallLeft = max(client.recallLeft, min(client.leaseLeft, minus(trusted(min(r.remaining, TTL)), since)))
  :: else
  fi;
  if
  :: client.phase == VERIFYING && r.vouches ->
    client.phase = (r.lostCount > client.lossCount + min(r.lostCount, LISTED) && !planted(unlisted_loss_ignored) -> CHECKING : HOLDING);
    client.lossCount = 0;
    reached(grant_verified)
  :: else
  fi
}

/* applyReport follows the function of that name and endDoubtIfConfirmed, once the lease's deadline has moved. */
inline applyReport(r) {
  reachedIf(client.doubt && client.leaseLeft == 0 && state.rivalHolds, old_response_during_rival);
  resumed = (client.leaseLeft -> client.doubt : 0);
  client.doubt = (resumed -> 0 : client.doubt);
  if
  :: resumed && planted(resume_ignores_recall) && r.entry == RECALLED
  :: resumed && planted(resume_ignores_limit) && r.entry == LIMITED
  :: else -> applyToLock(r)
  fi;
  checkDeadlines();
  reachedIf(resumed && clientRelies, resumed_after_doubt);
  reachedIf(resumed == AFTER_OUTAGE && clientRelies, resumed_after_outage);
  reachedIf(resumed && clientRelies && client.recalled, resumed_with_recall);
  reachedIf(resumed && clientRelies && r.entry == LIMITED, resumed_near_limit)
}

/* receiveRenewal follows applyRenewal and applyFirstReport. */
inline receiveRenewal(r) {
  since = (planted(renewal_counted_from_response) -> 0 : r.age);
  since = (planted(resume_on_old_response) && client.doubt && r.age == TTL -> 0 : since);
  before = client.leaseLeft;
  promised = clientDeadline;
  if
  :: minus(trusted(TTL), since) < before -> reached(renewal_overtaken)
  :: else ->
    client.leaseLeft = minus(trusted(TTL), since);
    if
    :: client.phase == IDLE -> client.lossCount = max(client.lossCount, r.lostCount)
    :: client.phase == REQUESTING -> client.sawRecall = r.entry == RECALLED
    :: hasGrant && r.listsLoss -> giveUp(); reached(loss_listed)
    :: client.phase == VERIFYING && !r.listsLoss && client.leaseLeft == 0 -> giveUp()
    :: hasGrant && !r.listsLoss && (client.phase != VERIFYING || client.leaseLeft) -> applyReport(r)
    :: else
    fi
  fi;
  forgetRenewal(r)
}
