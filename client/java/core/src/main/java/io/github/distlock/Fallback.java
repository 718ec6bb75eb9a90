package io.github.distlock;

import java.util.concurrent.TimeUnit;

/**
 * Decides when an endpoint's calls bypass the stream, and when to try another stream. A stream can fail for a moment, as during an
 * election, and thousands of waits must not each take a connection then. So waits are rationed until requests have worked for a while.
 */
final class Fallback {
    /** How long requests must work without a stream before every wait gets a connection. */
    static final long RATIONING = TimeUnit.SECONDS.toNanos(2);
    /** How long requests must work without a stream before the client warns. */
    static final long WARN_AFTER = TimeUnit.SECONDS.toNanos(5);

    private static final long MIN_PAUSE = TimeUnit.MILLISECONDS.toNanos(50);
    private static final long MAX_RATIONED_PAUSE = TimeUnit.MILLISECONDS.toNanos(500);
    private static final long MIN_UNSUPPORTED_PAUSE = TimeUnit.SECONDS.toNanos(1);
    private static final long MAX_PAUSE = TimeUnit.SECONDS.toNanos(30);

    private enum State {
        /** Calls wait for a stream. */
        OFF,
        /** Calls are requests, but only a few waits get a connection, because a stream may work again soon. */
        RATIONED,
        /** All calls are requests, because streams fail although the endpoint responds. */
        UNRATIONED,
        /** All calls are requests, because the server or a proxy does not offer streams. */
        UNSUPPORTED
    }

    private State state = State.OFF;
    private long rationedUntil;
    private long failedAt = Long.MIN_VALUE;
    private long nextDial = Long.MIN_VALUE;
    private long pause;
    /** When requests began to work in place of a stream, or NEVER. */
    private long workingSince = LeaseClock.NEVER;

    /** Reports whether calls are sent as requests, instead of waiting for a stream. */
    boolean isActive() {
        return state != State.OFF;
    }

    boolean rationsWaits() {
        return state == State.RATIONED;
    }

    /** An endpoint that has not been heard since its stream failed gets no second kind of dial. */
    boolean allowsDial(long now, long heard) {
        return now >= nextDial && heard > failedAt;
    }

    /** Stops waiting for a stream, which may still open. */
    void activate(long now) {
        if (state == State.OFF) {
            state = State.RATIONED;
            rationedUntil = now + RATIONING;
        }
    }

    /** Records a stream that did not work. {@code isUnsupported} means that the server or a proxy does not offer streams. */
    void streamFailed(long now, boolean isUnsupported) {
        activate(now);
        if (isUnsupported) {
            state = State.UNSUPPORTED;
        } else if (state == State.UNSUPPORTED) {
            state = State.UNRATIONED;
        }
        failedAt = now;
        long least = isUnsupported ? MIN_UNSUPPORTED_PAUSE : MIN_PAUSE;
        pause = Math.min(Math.max(2 * pause, least), rationsWaits() ? MAX_RATIONED_PAUSE : MAX_PAUSE);
        nextDial = now + Threads.jitter(pause);
    }

    /** Records the response to a request. Only this ends the rationing, because time also passes while the endpoint is silent. */
    void responded(long now) {
        if (state == State.RATIONED && now >= rationedUntil) {
            state = State.UNRATIONED;
        }
    }

    /** Records that the endpoint fails or ignores requests too, so that its stream may work as soon as they do. */
    void requestFailed(long now) {
        if (state != State.UNSUPPORTED) {
            rationAgain(now);
        }
    }

    /** Restarts the rationing and shortens the pause before the next stream, even if the last one was refused. */
    void rationAgain(long now) {
        if (isActive()) {
            state = State.RATIONED;
            rationedUntil = now + RATIONING;
            nextDial = Math.min(nextDial, now + MAX_RATIONED_PAUSE);
        }
    }

    /** Records that a request has carried an operation, and reports whether the endpoint stays without a stream. */
    boolean requestWorked(long now) {
        if (!isActive()) {
            return false;
        }
        workingSince = Math.min(workingSince, now);
        return failedAt > workingSince && now - workingSince >= WARN_AFTER;
    }

    void streamOpened() {
        workingSince = LeaseClock.NEVER;
        state = State.OFF;
    }

    /** Records that a stream has worked for a while. */
    void resetPause() {
        pause = 0;
    }
}
