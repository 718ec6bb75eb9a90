package io.github.distlock;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/** A worker's time in its group under one lease. */
final class Membership {
    /** The holds outlive the closing of the client, because the worker releases each once its work has returned. */
    static final LockOptions KEPT = LockOptions.defaults().keepOnClose(true);
    /** The time between steps while the planner waits for time to pass. */
    static final long RECHECK_PAUSE = TimeUnit.MILLISECONDS.toNanos(250);

    private static final long START_PAUSE = TimeUnit.SECONDS.toNanos(3);
    /** Lets the events of one change arrive, and limits the CPU use. A step takes time in proportion to the items. */
    private static final long STEP_PAUSE = TimeUnit.MILLISECONDS.toNanos(20);
    private static final long PAUSE_PER_ITEM = TimeUnit.MICROSECONDS.toNanos(10);
    /** A new view forgets the expired holds that the old one has counted. */
    private static final long RELIST_INTERVAL = TimeUnit.MINUTES.toNanos(2);

    private final Worker worker;
    private final Lease lease;
    private GroupView view;
    private @Nullable Hold announced;

    Membership(Worker worker, Lease lease) {
        this.worker = worker;
        this.lease = lease;
        view = new GroupView(worker.group);
    }

    /** Works until the task is stopped, or throws why the lease has ended. After a loss, the claims end in the background. */
    void serve(Task task) throws InterruptedException {
        List<Task> loops = new ArrayList<>();
        try {
            loops.add(worker.start("follow", this::follow));
            loops.add(worker.start("balance", this::balance));
            announce(task);
        } finally {
            loops.forEach(Task::stop);
            loops.forEach(Task::join);
            leave();
        }
    }

    private void leave() {
        List<Claim> claims;
        synchronized (worker) {
            claims = List.copyOf(worker.claims.values());
        }
        claims.forEach(Claim::stop);
        if (announced != null) {
            worker.setLeaveOutcome(announced);
            announced.giveBack();
        }
        if (lease.hasEnded()) {
            return;
        }
        claims.forEach(Claim::join);
        try {
            lease.close();
        } catch (LockLostException e) {
            // The client itself ends a lease that it has lost.
        }
    }

    /** Holds the membership lock that describes the current list. */
    private void announce(Task task) throws InterruptedException {
        while (!task.isStopped()) {
            worker.membershipChanged.drainPermits();
            String name = GroupView.memberLock(worker.group, lease.id(), worker.list);
            Hold previous = announced;
            if (previous != null && previous.names().contains(name) && previous.isHeld()) {
                worker.membershipChanged.acquire();
                continue;
            }
            try {
                announced = lease.acquire(name, KEPT);
            } catch (DistlockException e) {
                if (lease.hasEnded()) {
                    throw e;
                }
                worker.recover(task, e);
                continue;
            }
            announced.onRecallOrEnd(worker.membershipChanged::release);
            if (previous != null) {
                previous.giveBack();
            }
        }
    }

    /** Keeps the view up to date. */
    private void follow(Task task) throws InterruptedException {
        while (!task.isStopped()) {
            try {
                watchFrom(list() + 1);
            } catch (DistlockException e) {
                worker.recover(task, e);
            }
        }
    }

    /** Replaces the view, and returns its revision. */
    private long list() throws InterruptedException {
        Listing listing = worker.client.list(worker.group + "/");
        var listed = new GroupView(worker.group);
        for (LockInfo lock : listing.locks()) {
            lock.holders().forEach(holder -> listed.granted(lock.name(), holder.leaseId()));
            lock.waiters().forEach(waiter -> listed.queued(lock.name(), waiter.leaseId()));
        }
        synchronized (worker) {
            view = listed;
        }
        worker.changed.release();
        return listing.revision();
    }

    /** Applies events until it is time for a new listing. */
    private void watchFrom(long revision) throws InterruptedException {
        var isDue = new AtomicBoolean();
        Watch<LockEvent> watch = worker.client.watch(worker.group + "/", revision);
        var relisting = new Watchdog(Threads.jitter(RELIST_INTERVAL), false, () -> {
            isDue.set(true);
            watch.close();
        });
        try (watch) {
            while (true) {
                apply(watch.next());
            }
        } catch (DistlockException e) {
            if (!isDue.get()) {
                throw e;
            }
        } finally {
            relisting.cancel();
        }
    }

    private void apply(LockEvent event) {
        synchronized (worker) {
            switch (event.kind()) {
                case "granted" -> view.granted(event.name(), event.leaseId());
                case "queued" -> view.queued(event.name(), event.leaseId());
                case "abandoned" -> view.left(event.name(), event.leaseId());
                case "ended" -> {
                    if (event.cause().equals("expired")) {
                        view.expired(event.name(), event.leaseId());
                    } else {
                        view.left(event.name(), event.leaseId());
                    }
                }
                default -> {
                    return;
                }
            }
        }
        worker.changed.release();
    }

    /** Takes a step after each change. */
    private void balance(Task task) throws InterruptedException {
        Duration settle = worker.options.settle;
        long joined = worker.session.now();
        long startAt = joined + (settle != null ? settle.toNanos() : START_PAUSE);
        long settledAt = joined + (settle != null ? settle.toNanos() : Math.max(worker.options.ttl.toNanos(), START_PAUSE));
        var planner = new Planner(lease.id(), startAt, settledAt, worker.options.refresh.plusSeconds(1).toNanos());
        do {
            worker.changed.drainPermits();
            boolean isWaiting = step(task, planner);
            worker.changed.tryAcquire(isWaiting ? RECHECK_PAUSE : Long.MAX_VALUE, TimeUnit.NANOSECONDS);
        } while (task.pause(STEP_PAUSE + PAUSE_PER_ITEM * worker.list.items().size()));
    }

    /** Stops the claims on items that another lease wants or the list lacks, and starts new ones. It reports whether the planner is waiting. */
    private boolean step(Task task, Planner planner) {
        synchronized (worker) {
            ItemList list = worker.list;
            List<String> kept = new ArrayList<>();
            worker.claims.forEach((item, claim) -> {
                if (view.isWanted(item, lease.id()) || !list.items().contains(item)) {
                    claim.stop();
                } else if (!claim.isStopped()) {
                    kept.add(item);
                }
            });
            Planner.Step step = planner.choose(view, list, kept, worker.session.now());
            for (String item : step.items()) {
                if (task.isStopped()) { // starting thousands of threads takes seconds
                    break;
                }
                worker.claims.computeIfAbsent(item, key -> new Claim(worker, lease, item, view.isFree(item), task));
            }
            return step.isWaiting();
        }
    }
}
