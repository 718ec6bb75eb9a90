package io.github.distlock;

import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/** Combines renewals that are due at about the same time into one request. Callers retry on their own. It requires the session's monitor. */
final class Renewer {
    /** The most IDs per call, which keeps it small enough for a stream. */
    private static final int MAX_BATCH = 5_000;
    private static final long MAX_DELAY = TimeUnit.MILLISECONDS.toNanos(100);
    /** The extra delay of a batch, which is multiplied by the square of the requests in flight. */
    private static final long BACKLOG_DELAY = TimeUnit.MILLISECONDS.toNanos(4);

    /** Receives the outcome of a renewal, with the session's monitor held. */
    interface Listener {
        void renewed(long sent, Json result);

        /** {@code maxPause} limits the time until the retry, and may be NEVER. */
        default void renewalFailed(DistlockException failure, long maxPause) {}
    }

    private final Session session;
    private final Alarm alarm;
    /** The oldest unanswered renewal of each lease ID or request ID. */
    private final Map<Object, Attempt> unanswered = new HashMap<>();
    private final Map<Long, Listener> leases = new LinkedHashMap<>();
    private final Map<String, Listener> requests = new LinkedHashMap<>();
    /** The cluster that issued the queued lease IDs. */
    private Servers.@Nullable Cluster issuer;
    private long flushAt = LeaseClock.NEVER;
    /** The shortest TTL among the queued renewals. */
    private long shortestTtl = Long.MAX_VALUE;
    /** How long the last successful renewal took. */
    private long latency;
    private int inFlight;

    Renewer(Session session) {
        this.session = session;
        this.alarm = new Alarm(session, this::flush);
    }

    /** Renews a lease. An urgent renewal has a caller waiting for it. */
    void renew(LeaseState lease, boolean urgent) {
        session.servers.leaveIfIgnored(lease.ttl);
        Attempt earlier = unanswered.get(lease.id);
        if (earlier != null && !earlier.response.isDone() && session.servers.blocksRepeat(earlier)) {
            return;
        }
        if (issuer != null && !issuer.equals(lease.cluster)) {
            flush();
        }
        issuer = lease.cluster;
        leases.put(lease.id, lease);
        shortestTtl = Math.min(shortestTtl, lease.ttl);
        scheduleFlush(lease.ttl, urgent);
    }

    /** Renews the implicit lease of a request that has no grant yet. */
    void renewRequest(String requestId, long ttl, Listener listener) {
        session.servers.leaveIfIgnored(ttl);
        requests.put(requestId, listener);
        shortestTtl = Math.min(shortestTtl, ttl);
        scheduleFlush(ttl, false);
    }

    private void scheduleFlush(long ttl, boolean urgent) {
        long delay = urgent ? 0 : gatherDelay(ttl);
        long time = session.now() + delay + backlogDelay(ttl);
        if (leases.size() + requests.size() >= MAX_BATCH) {
            flush();
        } else if (time < flushAt) {
            flushAt = time;
            alarm.set(time);
        }
    }

    /** Returns how long a renewal waits for others to join its batch. That costs its lease at most 0.5% of the TTL. */
    private static long gatherDelay(long ttl) {
        return Math.min(ttl / 200, MAX_DELAY);
    }

    /**
     * Returns the extra wait that makes batches larger while the server is slow, so that it gets fewer calls.
     * The square keeps it negligible for a healthy server, and steep for a backlog: 4 ms with one batch in flight, and 400 ms with ten.
     * The cap is an eighth of the ttl / 3 between two renewals, so a delayed renewal still has most of the TTL for retries.
     */
    private long backlogDelay(long ttl) {
        return Math.min(BACKLOG_DELAY * inFlight * inFlight, ttl / 24);
    }

    @SuppressWarnings("FutureReturnValueIgnored")
    private void flush() {
        flushAt = LeaseClock.NEVER;
        alarm.clear();
        Map<Object, Listener> batch = new LinkedHashMap<>(leases);
        batch.putAll(requests);
        batch.keySet().forEach(this::avoidDeadConnections);
        Map<String, ?> fields = Map.of("leaseIds", List.copyOf(leases.keySet()), "requestIds", List.copyOf(requests.keySet()), "recalls", true);
        Attempt attempt = session.servers.send("leases/keep-alive", fields, issuer, Servers.ATTEMPT_TIMEOUT);
        batch.keySet().forEach(id -> unanswered.putIfAbsent(id, attempt));
        inFlight++;
        leases.clear();
        requests.clear();
        issuer = null;
        shortestTtl = Long.MAX_VALUE;
        attempt.response.whenComplete((body, failure) -> Threads.executeUrgent(() -> deliver(batch, attempt, body, failure)));
    }

    /**
     * Makes a renewal use a new connection if an earlier request is overdue. A slow server gets twice its last response time, up to a
     * fifth of the TTL.
     */
    private void avoidDeadConnections(Object id) {
        Attempt earlier = unanswered.get(id);
        if (earlier != null && earlier.unary && session.now() - earlier.sent >= Math.min(2 * latency, shortestTtl / 5)) {
            unanswered.remove(id);
            session.servers.dropConnectionsAfter(earlier);
        }
    }

    private void deliver(Map<Object, Listener> batch, Attempt attempt, @Nullable Json body, @Nullable Throwable failure) {
        List<Json> results = body == null ? List.of() : Stream.concat(body.objects("results").stream(), body.objects("requests").stream()).toList();
        synchronized (session) {
            inFlight--;
            batch.keySet().forEach(id -> unanswered.remove(id, attempt));
            if (results.size() != batch.size()) {
                DistlockException why = failure == null ? new UnavailableException("the response is incomplete") : DistlockException.unwrap(failure);
                long maxPause = session.servers.maxRenewalPause(attempt, why);
                batch.values().forEach(listener -> listener.renewalFailed(why, maxPause));
                return;
            }
            batch.keySet().forEach(unanswered::remove);
            latency = session.now() - attempt.sent;
            int i = 0;
            for (Listener listener : batch.values()) {
                listener.renewed(attempt.sent, results.get(i++));
            }
        }
    }
}
