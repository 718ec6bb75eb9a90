package io.github.distlock;

import io.github.distlock.Choice.State;
import java.util.Map;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/**
 * Tracks an endpoint's state, and takes the steps that Silence and DialLimit decide. A server may stop without closing its connections,
 * and a wait has no timeout that would reveal this. Its methods require the monitor of Servers, unless they say otherwise.
 */
final class Health {
    /** How long an unused connection is assumed to stay open. */
    private static final long CONNECTION_LIFETIME = TimeUnit.SECONDS.toNanos(50);

    final Silence silence = new Silence();
    /** When anything last arrived, even an error. */
    long heard = Long.MIN_VALUE;
    /** When a call last succeeded. */
    long lastSuccess = Long.MIN_VALUE;
    /** When the client last gave up on the pending attempts. */
    long lastSilence = Long.MIN_VALUE;
    /** When the last health check began as a request. */
    long checkedAt = Long.MIN_VALUE;

    private final Servers servers;
    private final Route route;
    private final DialLimit dials = new DialLimit(DialLimit.MAX_DIAL_PAUSE, Threads::jitter);
    private State state = State.IDLE;
    /** When the client last dropped the endpoint's connections. */
    private long droppedAt = Long.MIN_VALUE;
    /** When the oldest unanswered health check or handshake began, or NEVER. */
    private long probedAt = LeaseClock.NEVER;
    private @Nullable FutureTask<?> check;
    private Timer timer = Timer.STOPPED;

    private enum Timer {
        STOPPED,
        COUNTING,
        /** Something has arrived, so the next tick does not count. */
        INTERRUPTED
    }

    Health(Servers servers, Route route) {
        this.servers = servers;
        this.route = route;
    }

    State state() {
        return state == State.READY && !isConnected() ? State.IDLE : state;
    }

    /** Reports whether a call would probably need no new connection. */
    boolean isConnected() {
        return route.isStreaming() || heard > Math.max(droppedAt, servers.now() - CONNECTION_LIFETIME);
    }

    /** Prepares for a call, and replaces silent connections if that is due. It returns false if the endpoint is down and no dial is due. */
    boolean connect() {
        if (state == State.DOWN && dials.allow(servers.now())) {
            state = State.IDLE;
        } else if (state == State.SILENT && silence.redial(servers.now() - probedAt, servers.circumstances(isConnected()))) {
            probedAt = servers.now();
            check = null; // it continues, because the server may only be slow
            dropConnections();
            route.replaceStream();
        }
        return state != State.DOWN;
    }

    /** Connects without making a call wait. The health check leaves a connection that a later call or stream can use. */
    void dialAhead() {
        if (connect()) {
            probe();
        }
    }

    void dropConnections() {
        droppedAt = servers.now();
        route.endpoint.dropIdleConnections();
    }

    /** Records that a connection was refused or broke. */
    void connectionFailed() {
        if (!route.isStreaming()) {
            state = State.DOWN;
            droppedAt = servers.now();
            probedAt = LeaseClock.NEVER;
        }
    }

    /** Records the response to a request, which says nothing about an open stream. It acquires the monitor. */
    void responded() {
        synchronized (servers) {
            heard = servers.now();
            route.fallback.responded(heard);
            if (!route.isStreaming()) {
                markReady();
            }
        }
    }

    void streamResponded() {
        heard = servers.now();
        markReady();
    }

    private void markReady() {
        state = State.READY;
        probedAt = LeaseClock.NEVER;
        dials.reset();
        if (timer == Timer.COUNTING) {
            timer = Timer.INTERRUPTED;
        }
    }

    /** The endpoint counts as silent until it responds. */
    void markSilent() {
        state = State.SILENT;
        probeBegan();
    }

    // Health checks.

    void probeBegan() {
        probedAt = Math.min(probedAt, servers.now());
    }

    /** Sends a health check, unless one is pending. */
    void probe() {
        if (route.isStreaming()) {
            route.probeStream();
        } else if (check == null && state != State.DOWN) {
            long began = servers.now();
            FutureTask<?> request = new FutureTask<>(() -> runCheck(began), null);
            check = request;
            checkedAt = began;
            probeBegan();
            Threads.execute(request);
            Threads.schedule(Silence.MAX_ADAPTIVE_TIMEOUT, () -> cancelCheck(request));
        }
    }

    private void cancelCheck(FutureTask<?> request) {
        synchronized (servers) {
            request.cancel(true);
            if (request.equals(check)) {
                check = null;
            }
        }
    }

    private void runCheck(long began) {
        boolean answered = true; // any response counts, because a proxy may reject the request
        boolean misrouted = false;
        try {
            route.endpoint.exchange("cluster/who-am-i", Map.of(), "");
            route.serverAnswered(); // a new waiter gets no other answer
        } catch (DistlockException e) {
            answered = e.getCause() == null;
            misrouted = e instanceof AttemptFailure failure && failure.isMisrouted();
        } catch (InterruptedException e) {
            return;
        }
        synchronized (servers) {
            boolean isLatest = check != null && checkedAt == began;
            if (isLatest) {
                check = null;
            }
            boolean proxyHidesServer = misrouted && route.isOpeningStream(); // it may pass on only the stream
            if (answered && !proxyHidesServer) {
                responded();
                silence.checked(servers.now() - began);
                route.bypassStream();
            } else if (!answered && isLatest) {
                connectionFailed();
            }
        }
    }

    // Ticks.

    /** Measures silence while attempts are pending. {@code wasIdle} means that there have been none for a moment. */
    void watch(boolean wasIdle) {
        if (timer == Timer.STOPPED) {
            silence.restart();
            scheduleTick();
        } else if (wasIdle) {
            timer = Timer.INTERRUPTED;
        }
    }

    private void scheduleTick() {
        Threads.schedule(servers.tickInterval(), this::tick);
        timer = Timer.COUNTING;
    }

    void tick() {
        synchronized (servers) {
            if (!route.needsWatching()) {
                timer = Timer.STOPPED;
                return;
            }
            try {
                if (timer == Timer.INTERRUPTED) {
                    silence.restart();
                } else {
                    take(silence.tick(servers.circumstances(isConnected())));
                }
                if (state == State.SILENT && servers.isCurrent(route)) {
                    connect();
                }
                route.dispatch();
            } finally {
                scheduleTick();
            }
        }
    }

    private void take(Silence.Step step) {
        if (step != Silence.Step.WAIT) {
            probe();
        }
        if (step == Silence.Step.PROBE_ALL) {
            servers.probeStandbys();
        } else if (step == Silence.Step.SWITCH) {
            servers.leaveSilent(route);
        }
    }
}
