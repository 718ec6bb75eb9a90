package io.github.distlock;

import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** Finds out which of a lease's holds have ended, after the lease has lost more of them than a renewal lists. */
final class TokenChecks {
    private final Session session;
    private final LeaseState lease;
    private final Set<HoldState> unchecked = new LinkedHashSet<>();

    TokenChecks(Session session, LeaseState lease) {
        this.session = session;
        this.lease = lease;
    }

    /** Runs after each renewal, with the session's monitor held, and takes over the checks that have no response yet. */
    void renewed(LeaseReport previous) {
        LeaseReport report = lease.report;
        if (report.hasUnlistedLoss(previous)) {
            unchecked.addAll(lease.holds);
        }
        unchecked.removeIf(hold -> !hold.inUse()); // an acquisition verifies its own grant
        if (!unchecked.isEmpty()) {
            List<HoldState> holds = List.copyOf(unchecked);
            Threads.executeOrQueue(() -> checkAll(holds, report));
        }
    }

    private void checkAll(List<HoldState> holds, LeaseReport report) {
        for (HoldState hold : holds) {
            try (Call call = new Call(session, hold)) {
                boolean live = call.invoke("locks/check-token", Map.of("name", hold.names.get(0), "token", hold.token), lease.cluster).body().flag("live");
                synchronized (session) {
                    if (!live) {
                        hold.end(new LockLostException(hold.subject, "force-released", "", ""));
                    }
                    if (!lease.report.hasUnlistedLoss(report)) {
                        unchecked.remove(hold);
                    }
                    if (lease.report.sent() != report.sent()) {
                        return;
                    }
                }
            } catch (DistlockException | InterruptedException e) {
                return; // the next renewal tries again
            }
        }
    }
}
