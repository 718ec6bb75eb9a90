package io.github.distlock;

import java.util.concurrent.TimeUnit;

/** Measures how long a server has been silent. It adds up timer intervals instead of reading a clock, so a late timer is not silence. */
final class Liveness {
    static final long MAX_PATIENCE = TimeUnit.SECONDS.toNanos(10);

    private static final long MIN_TIMEOUT = TimeUnit.MILLISECONDS.toNanos(250);
    private static final long MAX_TIMEOUT = TimeUnit.SECONDS.toNanos(1);
    private static final int TICKS = 4;

    /** What a silence calls for. */
    enum Step { NONE, CHECK, CHECK_OTHERS, LEAVE }

    /** Extends the timeout for a server that has proved slow. */
    private long patience;
    private long quiet;
    private boolean heard;

    /** Returns the silence timeout for a client's shortest TTL. */
    static long timeout(long shortestTtl) {
        return Math.min(Math.max(shortestTtl / 8, MIN_TIMEOUT), MAX_TIMEOUT);
    }

    /** Returns the time between ticks. */
    static long interval(long timeout) {
        return (timeout + TICKS - 1) / TICKS;
    }

    /** Starts measuring, one interval before the first tick. */
    void start() {
        quiet = 0;
        heard = false;
    }

    /** Makes the current interval not count. */
    void interrupt() {
        heard = true;
    }

    /** Records how long a health check or renewal took. */
    void measured(long took) {
        patience = Math.min(3 * took, MAX_PATIENCE);
    }

    Step tick(long timeout) {
        quiet = heard ? 0 : quiet + interval(timeout);
        heard = false;
        long limit = Math.max(timeout, patience);
        if (quiet >= limit) {
            quiet = 0;
            patience = Math.min(2 * limit, MAX_PATIENCE); // it may only be slow
            return Step.LEAVE;
        }
        if (quiet + interval(timeout) >= limit) {
            return Step.CHECK_OTHERS;
        }
        return quiet >= limit / 2 ? Step.CHECK : Step.NONE;
    }
}
