package io.github.distlock;

import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;

/**
 * Applies the losses and recalls that streams push, and keeps the leases on an open stream: the server pushes a lease's events to the
 * stream that last granted or renewed it. A missed push is harmless, because renewals report the same. It requires the session's monitor.
 */
final class Pushes {
    private static final int MAX_EARLY = 1024;
    private static final long MIN_RECONNECT_PAUSE = TimeUnit.MILLISECONDS.toNanos(100);
    /** After a longer outage, the regular renewals open the next stream. */
    private static final long MAX_RECONNECT_PAUSE = TimeUnit.SECONDS.toNanos(10);

    private final Session session;
    private final Alarm reconnect;
    /** A restarted in-memory server reuses IDs, and the latest lease wins. */
    private final Map<Long, LeaseState> byId = new HashMap<>();
    /** The IDs of unknown leases, oldest first. Their events may have overtaken their grants. */
    private final Set<Long> early = new LinkedHashSet<>();
    private long reconnectPause;

    Pushes(Session session) {
        this.session = session;
        reconnect = new Alarm(session, this::reconnect);
    }

    /** Adds a new lease, given the attempt that granted it. */
    void add(LeaseState lease, Attempt grant) {
        byId.put(lease.id, lease);
        if (early.remove(lease.id)) {
            lease.fetchNews();
        } else if (grant.unary && session.servers.isStreaming()) {
            lease.refresh();
        }
    }

    void remove(LeaseState lease) {
        byId.remove(lease.id, lease);
    }

    void applyLoss(Json loss) {
        LeaseState lease = byId.get(loss.number("leaseId"));
        if (lease == null) {
            remember(loss.number("leaseId"));
        } else {
            lease.applyLoss(loss);
        }
    }

    /** Only a renewal reports the recall's deadline. */
    void applyRecall(Json recall) {
        LeaseState lease = byId.get(recall.number("leaseId"));
        if (lease == null) {
            remember(recall.number("leaseId"));
        } else {
            lease.fetchNews();
        }
    }

    /** Moves all leases to the current stream. */
    void streamOpened() {
        reconnect.clear();
        List.copyOf(session.leases).forEach(LeaseState::refresh);
    }

    void streamEnded() {
        reconnectPause = MIN_RECONNECT_PAUSE;
        reconnect.set(session.now() + Threads.jitter(reconnectPause));
    }

    private void remember(long leaseId) {
        early.add(leaseId);
        if (early.size() > MAX_EARLY) {
            early.remove(early.iterator().next());
        }
    }

    /** Sends an empty renewal, which finds a server and opens a stream to it. */
    private void reconnect() {
        if (session.leases.isEmpty() || reconnectPause > MAX_RECONNECT_PAUSE) {
            return;
        }
        if (session.servers.isStreaming()) {
            streamOpened();
            return;
        }
        session.servers.send("leases/keep-alive", Map.of(), null, Servers.ATTEMPT_TIMEOUT);
        reconnectPause *= 2;
        reconnect.set(session.now() + Threads.jitter(reconnectPause));
    }
}
