package io.github.distlock.testing;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/** Waits for another thread or process, and fails with a description of what did not happen. */
public final class Await {
    private static final long LIMIT = TimeUnit.MINUTES.toNanos(1);

    /** A check that may throw. */
    public interface Condition<E extends Exception> {
        boolean holds() throws E;
    }

    private Await() {}

    /** Polls until the condition holds. */
    public static <E extends Exception> void until(String expected, Condition<E> condition) throws E {
        long start = System.nanoTime();
        while (!condition.holds()) {
            if (System.nanoTime() - start > LIMIT) {
                throw new AssertionError("timed out waiting until " + expected);
            }
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(2));
        }
    }

    /** Removes and returns the next element of the queue. */
    public static <T> T next(String expected, BlockingQueue<T> queue) throws InterruptedException {
        T element = queue.poll(LIMIT, TimeUnit.NANOSECONDS);
        if (element == null) {
            throw new AssertionError("timed out waiting for " + expected);
        }
        return element;
    }
}
