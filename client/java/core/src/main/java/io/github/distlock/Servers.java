package io.github.distlock;

import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/** The cluster's members: single attempts, failover and the cluster ID. */
final class Servers {
    /** The longest attempt of a call that does not wait for a lock. */
    static final long ATTEMPT_TIMEOUT = TimeUnit.SECONDS.toNanos(5);

    private static final long BRIEF_ATTEMPT = TimeUnit.SECONDS.toNanos(1);

    /** A cluster's identity. Lease IDs and tokens mean something else in any other cluster. */
    static final class Cluster {
        /** Empty until a response reports it. In-memory servers have none. */
        private volatile String id = "";
        /** The last feature level that it reported. */
        volatile long level;
    }

    /** One request to one endpoint. Completing the response early cancels the request. */
    record Attempt(Endpoint endpoint, Cluster cluster, long sent, CompletableFuture<Json> response) {
        // The generated methods are linked on first use, which would stall renewals just when a server is slow.
        @Override
        public boolean equals(@Nullable Object other) {
            return this == other;
        }

        @Override
        public int hashCode() {
            return System.identityHashCode(this);
        }
    }

    private final List<Endpoint> endpoints;
    private final LeaseClock clock;
    private final Runnable onClusterChange;
    /** Why each endpoint failed, until it responds again. */
    private final Map<Endpoint, String> failures = new LinkedHashMap<>();
    private final Map<Endpoint, Long> lastSuccess = new HashMap<>();
    private final Map<Endpoint, Long> lastSilence = new HashMap<>();
    private Cluster cluster = new Cluster();
    private int current;
    /** When any server last responded, even with a refusal. */
    private long lastResponse = -1;
    private boolean outageReported;

    Servers(List<Endpoint> endpoints, LeaseClock clock, Runnable onClusterChange) {
        this.endpoints = endpoints;
        this.clock = clock;
        this.onClusterChange = onClusterChange;
    }

    int size() {
        return endpoints.size();
    }

    /** Returns how many attempts make a round after this one has failed: one, unless the client has moved to another endpoint. */
    synchronized int roundSize(Attempt failed) {
        return failed.endpoint.equals(endpoints.get(current)) ? 1 : endpoints.size();
    }

    synchronized Cluster cluster() {
        return cluster;
    }

    /** Starts an attempt at the current endpoint. A request that names leases or tokens passes the cluster that issued them. */
    @SuppressWarnings("FutureReturnValueIgnored")
    synchronized Attempt send(String path, Map<String, ?> fields, @Nullable Cluster issuer, long timeout) {
        Attempt attempt = new Attempt(endpoints.get(current), cluster, clock.now(), new CompletableFuture<>());
        if (issuer != null && !issuer.equals(cluster)) {
            attempt.response.completeExceptionally(otherCluster());
            return attempt;
        }
        if (!attempt.endpoint.dialLimit.allowsDial(attempt.sent)) {
            String why = failures.getOrDefault(attempt.endpoint, "cannot connect");
            moveOn(attempt.endpoint, why);
            attempt.response.completeExceptionally(new AttemptFailure(AttemptFailure.Kind.UNSENT, why));
            return attempt;
        }
        Future<?> request = Threads.POOL.submit(() -> {
            try {
                attempt.response.complete(exchange(attempt, path, fields));
            } catch (Throwable t) { // even an Error must reach the caller, who would otherwise wait in vain
                attempt.response.completeExceptionally(t);
            }
        });
        Future<?> timer = Threads.schedule(timeout, () -> {
            unanswered(attempt);
            attempt.response.completeExceptionally(new AttemptFailure(AttemptFailure.Kind.UNKNOWN, "no response"));
        });
        attempt.response.whenComplete((body, failure) -> {
            timer.cancel(false);
            request.cancel(failure != null);
        });
        return attempt;
    }

    /** Gives up on an attempt's endpoint and its open connections, unless it has answered another request in the meantime. */
    synchronized void unanswered(Attempt attempt) {
        if (lastSuccess.getOrDefault(attempt.endpoint, -1L) < attempt.sent) {
            lastSilence.put(attempt.endpoint, clock.now());
            attempt.endpoint.dropIdleConnections();
            // A call's last attempt may get only a moment, which says less than the endpoint's previous failure.
            boolean brief = clock.now() - attempt.sent < BRIEF_ATTEMPT;
            moveOn(attempt.endpoint, brief ? failures.getOrDefault(attempt.endpoint, "no response") : "no response");
        }
    }

    /** Reports whether the attempt's endpoint has fallen silent since it was sent, so that its connection may be dead. */
    synchronized boolean isSuspect(Attempt attempt) {
        return lastSilence.getOrDefault(attempt.endpoint, -1L) > attempt.sent;
    }

    synchronized boolean respondedSince(long time) {
        return lastResponse >= time;
    }

    /** Returns true once per outage, provided that every endpoint has failed. */
    synchronized boolean claimOutageWarning() {
        if (outageReported || failures.size() < endpoints.size()) {
            return false;
        }
        outageReported = true;
        return true;
    }

    synchronized UnavailableException unavailable(String summary) {
        StringJoiner reasons = new StringJoiner("; ").setEmptyValue(endpoints.get(current).url + ": no response");
        failures.forEach((endpoint, message) -> reasons.add(endpoint.url + ": " + message));
        return new UnavailableException(summary + ": " + reasons);
    }

    UnavailableException timedOut() {
        return unavailable("no server responded in time");
    }

    static LockLostException otherCluster() {
        return new LockLostException("lease", "expired", "", "a different cluster responded");
    }

    private Json exchange(Attempt attempt, String path, Map<String, ?> fields) throws InterruptedException {
        try {
            Endpoint.Response response = attempt.endpoint.exchange(path, fields, attempt.cluster.id);
            succeeded(attempt.endpoint);
            observe(attempt.cluster, response.clusterId());
            return response.body();
        } catch (AttemptFailure e) {
            observe(attempt.cluster, e.cluster);
            failed(attempt, e);
            throw e;
        } catch (DistlockException e) {
            responded(attempt.endpoint);
            throw e;
        }
    }

    private synchronized void responded(Endpoint endpoint) {
        failures.remove(endpoint);
        lastResponse = clock.now();
        outageReported = false;
    }

    private synchronized void succeeded(Endpoint endpoint) {
        responded(endpoint);
        lastSuccess.put(endpoint, clock.now());
    }

    private synchronized void failed(Attempt attempt, AttemptFailure failure) {
        boolean endpointWorks = attempt.response.isDone() || failure.reason().equals("SUPERSEDED") || failure.reason().equals("OTHER_CLUSTER");
        if (endpointWorks) {
            return;
        }
        if (failure.isConnectionFailure()) {
            attempt.endpoint.dialLimit.failed(attempt.sent, clock.now());
        }
        moveOn(attempt.endpoint, failure.getMessage());
    }

    /** Every member forwards to the leader, so any other endpoint will do. */
    private void moveOn(Endpoint endpoint, String why) {
        failures.put(endpoint, why);
        if (endpoint.equals(endpoints.get(current))) {
            current = (current + 1) % endpoints.size();
        }
    }

    /** Records that the cluster with this ID responded to a request for {@code addressed}. */
    private void observe(Cluster addressed, String id) {
        synchronized (this) {
            if (id.isEmpty() || !addressed.equals(cluster) || cluster.id.equals(id)) {
                return;
            }
            if (cluster.id.isEmpty()) {
                cluster.id = id;
                return;
            }
            cluster = new Cluster();
            cluster.id = id;
        }
        onClusterChange.run();
    }
}
