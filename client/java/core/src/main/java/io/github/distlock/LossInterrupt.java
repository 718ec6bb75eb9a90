package io.github.distlock;

/**
 * The one interrupt that a lost hold sends to the thread that acquired it, or that stops a task. It is never sent under the session's
 * monitor, because {@link Thread#interrupt} closes the channel that the thread is using, which can block.
 */
final class LossInterrupt {
    private final Thread target;
    private boolean sent;
    private volatile boolean due;
    private volatile boolean spared;

    LossInterrupt(Thread target) {
        this.target = target;
    }

    /** Disables later triggers if the current thread is the target. */
    void spareCurrentThread() {
        if (Thread.currentThread().equals(target)) {
            spared = true;
        }
    }

    /** Sends the interrupt in the background. */
    void trigger() {
        if (!spared) {
            due = true;
            Threads.executeUrgent(this::flush);
        }
    }

    /** Returns once a triggered interrupt has been sent, so that it cannot hit the thread's later work. */
    synchronized void flush() {
        if (due && !sent) {
            sent = true;
            target.interrupt();
        }
    }

    /** Makes sure that the target is interrupted by the time that it sees the loss. Other threads do not wait. */
    void flushInTarget() {
        if (Thread.currentThread().equals(target)) {
            flush();
        }
    }
}
