package io.github.distlock;

import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * The threads that all clients share. They are daemons, and exit when idle. The client avoids the common ForkJoinPool, because an
 * application that saturates it would delay renewals.
 */
final class Threads {
    private static final long IDLE_SECONDS = 10;

    /** Runs tasks that may block: requests and the application's callbacks. */
    static final ExecutorService POOL =
            new ThreadPoolExecutor(0, Integer.MAX_VALUE, IDLE_SECONDS, TimeUnit.SECONDS, new SynchronousQueue<>(), daemons("distlock-worker"));

    private static final ScheduledThreadPoolExecutor TIMER = newTimer();

    private Threads() {}

    /** Runs a task that may block, and logs its failure. */
    static void execute(Runnable task) {
        POOL.execute(() -> runLogged(task));
    }

    /** Runs a task that has no caller to throw to. The failure is logged on another thread, because a logger may block. */
    static void runLogged(Runnable task) {
        try {
            task.run();
        } catch (Throwable t) {
            POOL.execute(() -> Log.warn("a background task of the distlock client failed", t));
        }
    }

    /** Runs a task that does not block, after a delay that ignores suspend, and logs its failure. */
    static Future<?> schedule(long nanos, Runnable task) {
        return TIMER.schedule(() -> runLogged(task), nanos, TimeUnit.NANOSECONDS);
    }

    /** Returns an executor that runs a limited number of tasks at a time. */
    static Executor bounded(String name, int threads) {
        var executor = new ThreadPoolExecutor(threads, threads, IDLE_SECONDS, TimeUnit.SECONDS, new LinkedBlockingQueue<>(), daemons(name));
        executor.allowCoreThreadTimeOut(true);
        return executor;
    }

    /** Returns a random time from half of a pause to all of it. */
    static long jitter(long nanos) {
        return ThreadLocalRandom.current().nextLong(nanos / 2, nanos + 1);
    }

    private static ScheduledThreadPoolExecutor newTimer() {
        var timer = new ScheduledThreadPoolExecutor(1, daemons("distlock-timer"));
        timer.setRemoveOnCancelPolicy(true);
        timer.setKeepAliveTime(IDLE_SECONDS, TimeUnit.SECONDS);
        timer.allowCoreThreadTimeOut(true);
        return timer;
    }

    private static ThreadFactory daemons(String name) {
        return task -> {
            Thread thread = new Thread(null, task, name, 0, false);
            thread.setDaemon(true);
            return thread;
        };
    }
}
