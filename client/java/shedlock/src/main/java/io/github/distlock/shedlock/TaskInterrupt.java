package io.github.distlock.shedlock;

/** The one interrupt that stops a task whose lock has ended. It does not outlast the task, because the thread then does other work. */
final class TaskInterrupt {
    private final Thread target = Thread.currentThread();
    private boolean disabled;
    private boolean sent;
    /** Whether this object has set the thread's interrupt status, and so must clear it. */
    private boolean ownsStatus;

    /** Interrupts the thread, unless that has happened or the task has ended. */
    synchronized void send() {
        if (!sent && !disabled) {
            sent = true;
            ownsStatus = !target.isInterrupted();
            target.interrupt();
        }
    }

    /** Like send, but spares the calling thread, which learns of the end from a result. */
    void sendToOtherThread() {
        if (!Thread.currentThread().equals(target)) {
            send();
        }
    }

    /** Prevents later interrupts. On the task's thread, it also clears a pending one of its own, and reports whether it did. */
    synchronized boolean withdraw() {
        boolean mayClear = ownsStatus && !disabled && Thread.currentThread().equals(target);
        disabled = true;
        return mayClear && Thread.interrupted();
    }

    /** Restores a sent interrupt after a nested task has cleared the status that both share. */
    synchronized void restore() {
        if (sent && !disabled) {
            ownsStatus = true;
            target.interrupt();
        }
    }
}
