package io.github.distlock;

import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;

/**
 * One call of divide. The calling thread only waits, so that its interrupt cannot be confused with those that stop the tasks:
 *
 * <pre>{@code
 * poll -> list -----+
 *                   +-> Membership.balance -> a Claim per item -> the application's work
 * Membership.follow-+
 * rejoin runs one Membership per lease
 * }</pre>
 */
final class Worker {
    /** What a task does. */
    interface Body {
        void run(Task task) throws InterruptedException;
    }

    private static final long REJOIN_PAUSE = TimeUnit.SECONDS.toNanos(1);
    /** A worker that leaves this soon after a failure is assumed to leave because of it. */
    private static final long FATAL_FAILURE_AGE = TimeUnit.SECONDS.toNanos(2);
    /** Limits the requests for free items that await a response, so that a large share does not time out at a slow server. */
    private static final int MAX_TRIES = 16;
    private static final Set<String> PERMANENT = Set.of(
            "INVALID_ARGUMENT", "LIMIT_DISAGREES", "PERMISSION_DENIED", "NOT_OWNER", "TOKEN_UNKNOWN", "TOKEN_EXPIRED", "TOKEN_INVALID", "CERTIFICATE_UNNAMED");
    private static final Set<String> LIMITS = Set.of("RESOURCE_EXHAUSTED", "DEADLOCK_UNKNOWN", "TOKENS_EXHAUSTED");

    final Distlock client;
    final Session session;
    final String group;
    final ItemWork work;
    final DivideOptions options;
    final Semaphore trySlots = new Semaphore(MAX_TRIES);
    /** Has permits when the planner should take a step. */
    final Semaphore changed = new Semaphore(0);
    /** Has permits when the membership lock may be outdated. */
    final Semaphore membershipChanged = new Semaphore(0);
    /** By item, including those under an earlier lease that are still ending. The worker's monitor guards it, and the view. */
    final Map<String, Claim> claims = new HashMap<>();
    volatile ItemList list = ItemList.of(List.of());

    /** A running thread keeps its task in this set. */
    private final Set<Task> tasks = Collections.newSetFromMap(new WeakHashMap<>());
    private final CompletableFuture<@Nullable Throwable> firstListFailure = new CompletableFuture<>();
    private final CompletableFuture<Boolean> failed = new CompletableFuture<>();
    private volatile String lastFailure = "";
    private volatile long failedAt;

    Worker(Distlock client, Session session, String group, ItemWork work, DivideOptions options) {
        if (group.isEmpty() || (group + "/").contains("/items/")) {
            throw new IllegalArgumentException("group must be a name without \"/items/\"; got \"" + group + "\"");
        }
        this.client = client;
        this.session = session;
        this.group = Arguments.name(group);
        this.work = work;
        this.options = options;
    }

    /** Never returns normally. The call is aborted when the client is closed, and keeps the client connected until all tasks have ended. */
    void run(Items items) throws InterruptedException, ExecutionException {
        try (Call call = new Call(session, LeaseClock.NEVER)) {
            Task polling = start("list", task -> poll(task, items));
            Task joining = null;
            try {
                Throwable failure = call.await(firstListFailure);
                if (failure != null) {
                    throw new ExecutionException("failed to list the items of group \"" + group + "\": " + failure, failure);
                }
                joining = start("member", this::rejoin);
                call.await(failed);
            } finally {
                polling.stop();
                if (joining != null) {
                    joining.stop();
                }
                for (List<Task> running = running(); !running.isEmpty(); running = running()) {
                    running.forEach(Task::join);
                }
            }
        }
    }

    /** Starts a task that divide waits for. An exception from it ends divide. */
    Task start(String role, Body body) {
        var started = new Task("distlock-" + group + "-" + role, task -> {
            session.markWorkThread();
            try {
                body.run(task);
            } catch (Throwable t) {
                boolean isStopRequest = t instanceof InterruptedException && task.isStopped();
                if (!isStopRequest) {
                    failed.completeExceptionally(t);
                }
            }
        });
        synchronized (tasks) {
            tasks.add(started);
            started.thread.start();
        }
        return started;
    }

    void report(String item, Throwable error) {
        BiConsumer<String, Throwable> listener = options.onError;
        if (listener != null) {
            Threads.execute(() -> listener.accept(item, error));
        } else if (item.isEmpty()) {
            Threads.execute(() -> Log.warn("failed to read group \"" + group + "\" or its list of items", error));
        } else {
            Threads.execute(() -> Log.warn("item \"" + item + "\" of group \"" + group + "\" failed", error));
        }
    }

    void recordFailure(Throwable failure) {
        failedAt = session.now();
        lastFailure = failure.getClass().getName();
    }

    /** Makes the release of the membership lock report a recent failure, so that the server can distinguish a crash from a deploy. */
    void setLeaveOutcome(Hold membership) {
        if (!lastFailure.isEmpty() && session.now() - failedAt < FATAL_FAILURE_AGE) {
            membership.setOutcome(false, lastFailure);
        }
    }

    /** Reports that the application's code has not returned. The error has that code's stack. */
    void reportStuck(String item, Task task, String reason, String message) {
        var error = new DistlockException(reason, message);
        error.setStackTrace(task.thread.getStackTrace());
        report(item, error);
    }

    /** Pauses after a failure to join or read the group, or throws it if it is permanent. */
    void recover(Task task, DistlockException error) {
        if (isPermanent(error)) {
            throw error;
        }
        // The client warns only of an outage during which it retries, and so not of a wrong scheme or certificate.
        boolean isUnreportedOutage = error instanceof UnavailableException && session.servers.claimOutageWarning();
        if (isLimit(error) || isUnreportedOutage) {
            report("", error);
        }
        task.pause(Threads.jitter(REJOIN_PAUSE));
    }

    /** Reports whether an error will last until the program or the policy changes. */
    static boolean isPermanent(DistlockException error) {
        return PERMANENT.contains(error.reason());
    }

    static boolean isLimit(DistlockException error) {
        return LIMITS.contains(error.reason());
    }

    private List<Task> running() {
        synchronized (tasks) {
            return tasks.stream().filter(task -> task.thread.isAlive()).toList();
        }
    }

    /** Joins the group, and does so again after each loss of the lease. */
    private void rejoin(Task task) throws InterruptedException {
        while (!task.isStopped()) {
            try {
                Lease lease = Lease.grant(session, options.ttl);
                Log.info("joining group \"" + group + "\" with lease " + lease.id());
                new Membership(this, lease).serve(task);
            } catch (LockLostException e) {
                Log.warn("the worker of group \"" + group + "\" stops its items and joins again: " + e.getMessage(), null);
                recover(task, e);
            } catch (DistlockException e) {
                recover(task, e);
            }
        }
    }

    private void poll(Task task, Items items) {
        Throwable failure = read(task, items);
        firstListFailure.complete(failure);
        boolean hasList = failure == null;
        while (hasList && task.pause(options.refresh.toNanos())) {
            failure = read(task, items);
            if (failure != null && !task.isStopped()) {
                report("", failure);
            }
        }
    }

    /** Replaces the list, or returns what its function threw. It sets no deadline, because a slow list must still arrive. */
    private @Nullable Throwable read(Task task, Items items) {
        var watchdog = new Watchdog(Math.max(options.ttl.toNanos(), options.refresh.toNanos()), true,
                () -> reportStuck("", task, "LIST_STUCK", "the function that lists the items has not returned; give it a timeout"));
        try {
            list = ItemList.of(items.list());
        } catch (Throwable t) {
            return t;
        } finally {
            watchdog.cancel();
        }
        changed.release();
        membershipChanged.release();
        return null;
    }
}
