package io.github.distlock;

import java.util.Map;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/**
 * Watches an endpoint while it has pending attempts, and sends its health checks. A server may stop without closing its connections,
 * and a wait has no timeout that would reveal this. Its methods require the monitor of Servers, unless they say otherwise.
 */
final class Health {
    /** How long an unused connection is assumed to stay open. */
    private static final long CONNECTION_LIFETIME = TimeUnit.SECONDS.toNanos(50);

    final Liveness liveness = new Liveness();
    /** When anything last arrived, even an error. */
    long heard = Long.MIN_VALUE;
    /** When a call last succeeded. */
    long lastSuccess = Long.MIN_VALUE;
    /** When the client last gave up on the endpoint's connections. */
    long lastSilence = Long.MIN_VALUE;
    /** When the last health check began as a request. */
    long checkedAt = Long.MIN_VALUE;
    /** Whether the endpoint has gone silent, and would delay a call. */
    boolean silent;

    private final Servers servers;
    private final Route route;
    private @Nullable FutureTask<?> check;
    private boolean ticking;

    Health(Servers servers, Route route) {
        this.servers = servers;
        this.route = route;
    }

    /** Reports whether a call would probably need no new connection. */
    boolean isConnected() {
        return route.isStreaming() || heard > Math.max(lastSilence, servers.now() - CONNECTION_LIFETIME);
    }

    /** Starts measuring silence, because an idle endpoint has an attempt again. */
    void watch() {
        if (ticking) {
            liveness.interrupt();
            return;
        }
        liveness.start();
        scheduleTick();
    }

    /** Records the response to a request, which says nothing about an open stream. It acquires the monitor. */
    void responded() {
        synchronized (servers) {
            heard = servers.now();
            silent = false;
            if (!route.isStreaming()) {
                liveness.interrupt();
            }
        }
    }

    void streamResponded() {
        heard = servers.now();
        silent = false;
        liveness.interrupt();
    }

    /** Sends a health check as a request, unless one is pending. It leaves a connection that a later call or stream can use. */
    void check() {
        if (check != null || !route.endpoint.dialLimit.allowsDial(servers.now())) {
            return;
        }
        long began = servers.now();
        FutureTask<?> request = new FutureTask<>(() -> runCheck(began), null);
        check = request;
        checkedAt = began;
        Threads.execute(request);
        Threads.schedule(Liveness.MAX_PATIENCE, () -> cancelCheck(request));
    }

    /** Gives up on the connections of an endpoint that has not answered a health check which began after a time. */
    boolean abandonIfUnanswered(long since) {
        if (check == null || heard >= since) {
            return false;
        }
        markSilent();
        route.endpoint.dropIdleConnections();
        return true;
    }

    /** A check on a connection that may be dead is canceled, so that the next one can dial. */
    void markSilent() {
        if (check != null && isConnected()) {
            cancelCheck(check);
        }
        silent = true;
        lastSilence = servers.now();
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
        boolean answered = true; // any response counts, because a proxy or an older server may reject the request
        boolean misrouted = false;
        try {
            route.endpoint.exchange("cluster/who-am-i", Map.of(), "");
        } catch (DistlockException e) {
            answered = e.getCause() == null;
            misrouted = e instanceof AttemptFailure failure && failure.isMisrouted();
        } catch (InterruptedException e) {
            return;
        }
        synchronized (servers) {
            if (check == null || checkedAt != began) {
                return;
            }
            check = null;
            long now = servers.now();
            if (answered) {
                responded();
                liveness.measured(now - began);
                if (!misrouted) { // otherwise the proxy may pass on only the stream
                    route.bypassStream();
                }
            } else {
                route.endpoint.dialLimit.failed(began, now);
                silent = now - began >= servers.silenceTimeout(); // a quick failure delays no call
            }
        }
    }

    private void scheduleTick() {
        ticking = true;
        long timeout = servers.silenceTimeout();
        Threads.schedule(Liveness.interval(timeout), () -> tick(timeout));
    }

    private void tick(long timeout) {
        synchronized (servers) {
            if (route.isIdle()) {
                ticking = false;
                return;
            }
            try {
                take(liveness.tick(timeout));
                route.dispatch();
            } finally {
                scheduleTick();
            }
        }
    }

    private void take(Liveness.Step step) {
        if (step == Liveness.Step.NONE) {
            return;
        }
        if (step == Liveness.Step.LEAVE) {
            servers.leave(route);
            return;
        }
        if (route.isStreaming()) {
            route.checkStream();
        } else {
            check();
        }
        if (step == Liveness.Step.CHECK_OTHERS) {
            servers.checkOthers(route);
        }
    }
}
