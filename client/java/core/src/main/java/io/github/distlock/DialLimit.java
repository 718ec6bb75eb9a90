package io.github.distlock;

import java.util.concurrent.TimeUnit;
import java.util.function.LongUnaryOperator;

/**
 * Spaces out dials that many calls may ask for. Its pauses are half those of {@link Backoff}, so that a single call rarely waits for
 * both. client/conformance/rules/pauses.txt specifies it.
 */
final class DialLimit {
    static final long MAX_DIAL_PAUSE = TimeUnit.MILLISECONDS.toNanos(500);
    /** The longest time between attempts to get another member from a load balancer. */
    static final long MAX_REBALANCE_PAUSE = TimeUnit.SECONDS.toNanos(5);

    private static final long MIN_DIAL_PAUSE = TimeUnit.MILLISECONDS.toNanos(50);
    /** If no call needs a dial for this long, the next one begins a new outage. */
    private static final long OUTAGE_GAP = TimeUnit.SECONDS.toNanos(2);

    private final long maxPause;
    private final LongUnaryOperator jitter;
    private long first;
    private long next = Long.MIN_VALUE;

    DialLimit(long maxPause, LongUnaryOperator jitter) {
        this.maxPause = maxPause;
        this.jitter = jitter;
    }

    /** Reports whether a dial is due, and if so records it. */
    boolean allow(long now) {
        if (now < next) {
            return false;
        }
        if (now > next + OUTAGE_GAP) {
            first = now;
        }
        next = now + jitter.applyAsLong(Math.min(Math.max((now - first) / 3, MIN_DIAL_PAUSE), maxPause));
        return true;
    }

    void reset() {
        next = Long.MIN_VALUE;
    }
}
