package io.github.distlock;

import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/** Recalls the holders of the locks that a request waits for, with the same protocol as the other clients. */
final class Replacement {
    private static final int MAX_REPLACED = 8;
    private static final String SEPARATOR = ", ";
    private static final long FIRST_PAUSE = TimeUnit.MILLISECONDS.toNanos(10);
    private static final long MAX_PAUSE = TimeUnit.MILLISECONDS.toNanos(500);

    /** The deadline and the reason that the holders receive. */
    record Terms(Duration within, String reason) {}

    /** A token of 0 stands for all holders. */
    private record Target(String name, long token) {}

    private final Session session;
    private final List<String> names;
    private final List<String> readable;
    private final Terms terms;
    private final int limit;
    private final int permits;

    Replacement(Session session, Call call, List<String> names, Terms terms, int limit, int permits) throws InterruptedException {
        this.session = session;
        this.names = names;
        this.terms = terms;
        this.limit = limit;
        this.permits = permits;
        readable = readable(call, names);
    }

    /**
     * Adds the owners that the request will replace to its metadata, and those that they replaced. Without this list, two instances
     * that a supervisor restarts would replace each other forever.
     */
    Map<String, String> recordOwners(Call call, Map<String, String> metadata) throws InterruptedException {
        Set<String> owners = new LinkedHashSet<>();
        for (String name : names) {
            LockInfo lock = read(call, name);
            for (Party holder : lock == null ? List.<Party>of() : lock.holders()) {
                owners.add(holder.owner());
                owners.addAll(replacedBy(holder));
            }
        }
        owners.removeIf(owner -> owner.isEmpty() || owner.equals(session.owner) || owner.contains(SEPARATOR));
        return Metadata.withIfRoom(metadata, Metadata.REPLACED, String.join(SEPARATOR, owners.stream().limit(MAX_REPLACED).toList()));
    }

    /** Recalls in the background, until the result is aborted. If the server rejects a recall, that aborts the acquisition. */
    Call start(String requestId, Call acquisition) {
        Call call = new Call(session, LeaseClock.NEVER);
        Threads.execute(() -> {
            try (call) {
                long pause = FIRST_PAUSE;
                do {
                    call.sleep(pause);
                    pause = Math.min(2 * pause, MAX_PAUSE);
                } while (!tryRecall(call, requestId));
            } catch (DistlockException e) {
                if (e.isDefinite()) {
                    acquisition.abort(e);
                }
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        });
        return call;
    }

    /** Returns false if it must be repeated. A holder can hand over only to a request that is queued. */
    private boolean tryRecall(Call call, String requestId) throws InterruptedException {
        try {
            Call.Reply renewal = call.invoke("leases/keep-alive", Map.of("requestIds", List.of(requestId)), null);
            Json request = renewal.body().objects("requests").stream().findFirst().orElse(Json.EMPTY);
            boolean isQueued = request.flag("waiting") && request.flag("attached");
            List<Target> targets = isQueued ? findTargets(call, request.number("leaseId")) : null;
            if (targets == null) {
                return false;
            }
            for (Target target : targets) {
                recall(call, target, request.number("leaseId"), renewal.attempt().cluster);
            }
            return renewal.attempt().cluster.equals(session.servers.cluster());
        } catch (DistlockException e) {
            if (e.isDefinite()) {
                throw e;
            }
            return false;
        }
    }

    /** Returns null while a lock is closed, because a recall would stop its holder although the new one cannot start. */
    private @Nullable List<Target> findTargets(Call call, long leaseId) throws InterruptedException {
        List<Target> targets = new ArrayList<>();
        for (String name : names) {
            LockInfo lock = read(call, name);
            if (lock == null) {
                targets.add(new Target(name, 0));
                continue;
            }
            if (isClosed(lock)) {
                return null;
            }
            List<Party> others = lock.holders().stream().filter(holder -> holder.leaseId() != leaseId).toList(); // it may be granted by now
            if (others.stream().anyMatch(holder -> replacedBy(holder).contains(session.owner))) {
                return List.of(); // a replaced owner waits its turn
            }
            if (lock.holderCount() > lock.holders().size()) {
                targets.add(new Target(name, 0));
            } else {
                others.forEach(holder -> targets.add(new Target(name, holder.token())));
            }
        }
        return targets;
    }

    /** Reports whether a lock is closed, or has fewer open slots than the request needs. */
    private boolean isClosed(LockInfo lock) {
        long closedSlots = lock.closures().stream().map(Closure::slot).filter(slot -> slot != null && slot.number() < limit).count();
        boolean lacksSlots = closedSlots > 0 && limit - closedSlots < permits;
        return lacksSlots || !lock.minHoldRemaining().isZero();
    }

    private void recall(Call call, Target target, long leaseId, Servers.Cluster cluster) throws InterruptedException {
        Map<String, ?> fields = Map.of("name", target.name, "token", target.token, "within", terms.within, "reason", terms.reason,
                "by", session.owner, "toLeaseId", leaseId);
        call.endHolds("locks/recall", fields, target.token, cluster);
    }

    /** Returns null if the policy does not allow the read. */
    private @Nullable LockInfo read(Call call, String name) throws InterruptedException {
        try {
            return readable.contains(name) ? LockInfo.read(call, name) : null;
        } catch (DistlockException e) {
            if (e.reason().equals("PERMISSION_DENIED")) {
                return null;
            }
            throw e;
        }
    }

    /** Avoids denied reads, which the server would audit. */
    private static List<String> readable(Call call, List<String> names) throws InterruptedException {
        try {
            List<Json> rules = call.invoke(Attempt.WHO_AM_I, Map.of(), null).body().objects("allowed");
            return names.stream().filter(name -> rules.stream().anyMatch(rule -> allowsRead(rule, name))).toList();
        } catch (DistlockException e) {
            if (e.isDefinite()) { // such as a proxy without that route
                return names;
            }
            throw e;
        }
    }

    private static boolean allowsRead(Json rule, String name) {
        boolean matches = rule.flag("prefix") ? name.startsWith(rule.text("name")) : name.equals(rule.text("name"));
        return matches && rule.text("verb").equals("read");
    }

    private static List<String> replacedBy(Party holder) {
        String owners = holder.metadata().getOrDefault(Metadata.REPLACED, "");
        return owners.isEmpty() ? List.of() : List.of(owners.split(SEPARATOR));
    }
}
