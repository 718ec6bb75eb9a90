package io.github.distlock;

/** When a request stops waiting for its locks. The search for a leader does not count, but never moves the call's deadline. */
final class WaitTime {
    private final long start;
    private final long duration;
    /** Leaves the server time to answer before the call's deadline. */
    private final long latestEnd;
    private long end;
    /** Whether the wait is limited, and no attempt may have reached a leader yet. */
    private boolean searching;

    WaitTime(long now, long end, long deadline) {
        this.end = end;
        start = now;
        duration = end - now;
        latestEnd = deadline - (deadline - end) / 4;
        searching = end != LeaseClock.NEVER && duration > 0;
    }

    long end() {
        return end;
    }

    /** Returns when to repeat a request that may be on a dead connection, or NEVER if the wait is unlimited. */
    long repeatTime() {
        return end == LeaseClock.NEVER ? LeaseClock.NEVER : start + Math.max(duration / 3, Backoff.MIN_QUEUED);
    }

    /** Starts the wait again, unless an attempt may have reached a leader. {@code quiet} means that its endpoint has sent nothing since. */
    void attemptFailed(long now, long sent, AttemptFailure failure, boolean quiet) {
        if (!searching || failure.reason().equals(AttemptFailure.REPLACED)) {
            return;
        }
        boolean noLeader = failure.reason().equals("NOT_LEADER") && now - sent < Backoff.MIN_QUEUED;
        searching = quiet || noLeader || failure.kind == AttemptFailure.Kind.UNSENT;
        if (searching) {
            end = Math.min(now + duration, latestEnd);
        }
    }
}
