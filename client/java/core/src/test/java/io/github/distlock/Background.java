package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.distlock.testing.Await;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;

/** A task on its own thread, which a test can interrupt. */
final class Background<T> {
    private final FutureTask<T> task;
    private final Thread thread;

    Background(Callable<T> work) {
        task = new FutureTask<>(work);
        thread = new Thread(task);
        thread.setDaemon(true);
        thread.start();
    }

    T result() throws Exception {
        return task.get();
    }

    Throwable failure() {
        return assertThrows(ExecutionException.class, task::get).getCause();
    }

    boolean isDone() {
        return task.isDone();
    }

    void awaitParked() throws InterruptedException {
        while (thread.getState() != Thread.State.WAITING && thread.getState() != Thread.State.TIMED_WAITING) {
            assertFalse(isDone(), "the task ended instead of waiting");
            Thread.sleep(1);
        }
    }

    Background<T> interrupt() {
        thread.interrupt();
        return this;
    }

    /** Waits until the lock has this many waiters. */
    static void awaitWaiters(Endpoint server, String name, int count) throws InterruptedException {
        Await.until(name + " has " + count + " waiters",
                () -> server.exchange("locks/get", Map.of("name", name), "").body().object("lock").number("waiterCount") == count);
    }
}
