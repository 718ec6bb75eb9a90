/* The servers of protocol.pml. A comment that names a function refers to the package lease. */

#define UNKNOWN 0
#define WAITING 1
#define HELD 2
#define ENDED 3

/* The state machine, which survives a failover. A mark of 0 is no mark. */
typedef Machine {
  bit leaseLive;
  byte hold;      /* the client's acquisition: UNKNOWN, WAITING, HELD or ENDED */
  bit rivalHolds;
  bit recalled;
  byte within;    /* the recall's time */
  byte leaseMark;
  byte recallMark;
  byte limitMark;
  byte lostCount;
  byte lossNumber /* the hold's position among the lease's losses, or 0 */
};
Machine state;

#define MARK 1
#define EXPIRE 2

/* A leader's memory. Clear and Acquire commit only after its proposal, because marks and expiries go first in their batch. */
typedef Leader {
  bit running;   /* only for the deposed leader */
  byte leaseLeft;
  byte recallLeft;
  byte limitLeft;
  bit marked;    /* a mark is in the log, or may be */
  byte proposal; /* the uncommitted command: MARK, EXPIRE or 0 */
  byte markLeft
};
Leader leader, deposed;

#define isLimited (MAX_HOLD && state.hold == HELD)
#define mayPropose (state.leaseLive && !leader.proposal)
#define otherLosses (state.lostCount - (state.lossNumber > 0))
#define shorten(left, mark) (mark -> min(left, mark) : left)

inline tickLeader() { countDown(leader.leaseLeft); countDown(leader.recallLeft); countDown(leader.limitLeft) }

inline forgetHold() {
  state.hold = ENDED; state.recalled = 0; state.within = 0; state.recallMark = 0; state.limitMark = 0;
  leader.recallLeft = 0; leader.limitLeft = 0
}

inline endLease() {
  forgetHold();
  state.leaseLive = 0; state.leaseMark = 0; state.lostCount = 0; state.lossNumber = 0;
  leader.leaseLeft = 0; leader.marked = 0; leader.proposal = 0; leader.markLeft = 0
}

inline loseHold() {
  if
  :: IMPLICIT -> endLease()
  :: else -> forgetHold(); state.lostCount++; state.lossNumber = state.lostCount
  fi
}

inline grant() {
  state.hold = HELD;
  leader.limitLeft = MAX_HOLD;
  if
  :: IMPLICIT -> state.leaseLive = 1; leader.leaseLeft = TTL
  :: else
  fi
}

/* commitAcquire follows finishAcquire and renewOnRetry. */
inline commitAcquire() {
  if
  :: state.hold == ENDED -> forgetAttempt()
  :: state.hold == HELD ->
    attempt.stage = ANSWERED;
    if
    :: IMPLICIT ->
      state.leaseMark = 0; leader.marked = 0; leader.leaseLeft = TTL;
      attempt.shortened = (state.recalled && leader.recallLeft < shorten(TTL, MAX_HOLD)) || leader.limitLeft < min(TTL, MAX_HOLD);
      reachedIf(attempt.shortened, shortened_grant)
    :: else
    fi
  :: state.hold < HELD && state.rivalHolds -> state.hold = WAITING; attempt.stage = PARKED
  :: else -> grant(); attempt.stage = ANSWERED
  fi
}

inline releaseRival() {
  state.rivalHolds = 0;
  if
  :: state.hold == WAITING ->
    grant();
    if
    :: attempt.stage == PARKED -> attempt.stage = ANSWERED; attempt.queued = 1
    :: else
    fi
  :: else
  fi
}

/* answer follows renew, reportRecalls and reportLimits. Remaining times count from the renewal's receipt. */
inline answer(r) {
  if
  :: state.recalled && !planted(recall_not_reported) ->
    r.entry = RECALLED;
    r.remaining = r.waited + (isLimited && !planted(recall_hides_limit) -> min(leader.recallLeft, leader.limitLeft) : leader.recallLeft)
  :: !state.recalled && isLimited && r.waited + leader.limitLeft < TTL && !planted(limit_not_reported) ->
    r.entry = LIMITED;
    r.remaining = r.waited + leader.limitLeft
  :: else
  fi;
  r.lostCount = state.lostCount;
  r.listsLoss = state.lossNumber && state.lostCount - state.lossNumber < LISTED;
  r.stage = ANSWERED; r.waited = 0
}

/* handleRenewal follows confirmResult.handle and clearMarks. A refusal only ends the client's lease sooner, so it is dropped. */
inline handleRenewal(r) {
  if
  :: r.atDeposed && !deposed.marked && deposed.proposal != EXPIRE ->
    r.stage = ANSWERED; r.waited = 0; r.atDeposed = 0;
    reached(deposed_leader_answers)
  :: !r.atDeposed && state.leaseLive && (leader.proposal != EXPIRE || planted(renewal_during_expiry)) ->
    leader.leaseLeft = max(leader.leaseLeft, TTL - r.waited);
    if
    :: (planted(uncommitted_mark_ignored) -> state.leaseMark : leader.marked) && !planted(mark_not_cleared) -> r.stage = CLEARING
    :: else -> answer(r)
    fi
  :: else -> forgetRenewal(r)
  fi
}

/* commitClear follows marksCleared. */
inline commitClear(r) {
  if
  :: state.leaseLive -> state.leaseMark = 0; leader.marked = 0; answer(r); reached(mark_cleared)
  :: else -> forgetRenewal(r)
  fi
}

/* proposeMark follows markCommand, but at any time, which includes the marks for a leadership transfer. */
inline proposeMark() { leader.proposal = MARK; leader.markLeft = leader.leaseLeft; leader.marked = 1 }

inline commit(by) {
  if
  :: by.proposal == MARK -> state.leaseMark = by.markLeft
  :: else -> endLease(); reached(lease_expires)
  fi;
  by.proposal = 0; by.markLeft = 0
}

/* The state machine ignores marks and expiries that commit in a later term. */
inline commitStale() {
  if
  :: planted(stale_command_applied) -> commit(deposed)
  :: else -> deposed.proposal = 0; deposed.markLeft = 0; deposed.marked = 1; reached(stale_command_ignored)
  fi
}

/* recall follows handleRecall. */
inline recall(time) {
  if
  :: planted(recall_ignores_lease) -> leader.recallLeft = time
  :: else -> leader.recallLeft = min(max(time, leader.leaseLeft), (state.recalled -> leader.recallLeft : UNLIMITED))
  fi;
  state.within = (state.recalled -> min(state.within, time) : time);
  state.recalled = 1
}

inline strand(r) {
  if
  :: DEPOSED && !r.atDeposed && (r.stage == RECEIVED || r.stage == CONFIRMED) -> r.atDeposed = 1
  :: r.stage == SENT || r.stage == ANSWERED
  :: else -> forgetRenewal(r)
  fi
}

/* failOver follows changeLeadership, which a restart also causes. It takes no time: an outage is any number of ticks without a server step before it. */
inline failOver() {
  if
  :: DEPOSED -> deposed.running = 1; deposed.marked = leader.marked; deposed.proposal = leader.proposal; deposed.markLeft = leader.markLeft
  :: else
  fi;
  strand(renewal[0]);
  strand(renewal[1]);
  leader.proposal = 0; leader.markLeft = 0;
  leader.marked = state.leaseMark > 0;
  leader.leaseLeft = shorten(TTL, state.leaseMark);
  leader.recallLeft = (planted(failover_shortens_recall) -> state.within : max(TTL, state.within));
  leader.recallLeft = (state.recalled -> shorten(leader.recallLeft, state.recallMark) : 0);
  leader.limitLeft = (isLimited -> shorten(MAX_HOLD, state.limitMark) : 0)
}
