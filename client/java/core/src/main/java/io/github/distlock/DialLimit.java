package io.github.distlock;

import java.util.concurrent.TimeUnit;

/**
 * Spaces out the dials of one endpoint whose connections fail, however many calls need it. Its pauses are half those of
 * {@link Backoff}, so that it rarely delays a single call.
 */
final class DialLimit {
    private static final long MIN_PAUSE = TimeUnit.MILLISECONDS.toNanos(25);
    private static final long MAX_PAUSE = TimeUnit.MILLISECONDS.toNanos(500);

    private long since;
    private long lastFailure = Long.MIN_VALUE;
    private long nextDial = Long.MIN_VALUE;

    synchronized boolean allowsDial(long now) {
        return now >= nextDial;
    }

    /** Ignores an attempt that was sent before the last failure, because a series of connect timeouts would block every dial. */
    synchronized void failed(long sent, long now) {
        if (sent < lastFailure) {
            return;
        }
        lastFailure = now;
        if (now > nextDial + Backoff.MAX_RENEWAL_PAUSE) { // no call has been retrying, so this is a new outage
            since = now;
        }
        nextDial = now + Threads.jitter(Math.min(Math.max((now - since) / 3, 2 * MIN_PAUSE), MAX_PAUSE));
    }

    synchronized void reset() {
        nextDial = Long.MIN_VALUE;
    }
}
