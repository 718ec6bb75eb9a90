package io.github.distlock.shedlock;

import io.github.distlock.Hold;
import io.github.distlock.LockLostException;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/** The hold of one run of a task, across extensions. It is current on the thread that locked it, until any thread unlocks it. */
final class TaskHold {
    private static final System.Logger LOG = System.getLogger(DistlockProvider.class.getName());
    private static final ThreadLocal<TaskHold> INNERMOST = new ThreadLocal<>();

    final Hold hold;
    private final @Nullable TaskHold outer;
    private final AtomicBoolean lossLogged = new AtomicBoolean();
    private volatile boolean finished;

    private TaskHold(Hold hold, @Nullable TaskHold outer) {
        this.hold = hold;
        this.outer = outer;
    }

    @SuppressWarnings("FutureReturnValueIgnored")
    static TaskHold begin(Hold hold) {
        var task = new TaskHold(hold, current());
        INNERMOST.set(task);
        hold.lost().thenAccept(task::logLoss);
        return task;
    }

    /** Returns the thread's innermost running task, and forgets the finished ones. */
    static @Nullable TaskHold current() {
        TaskHold task = INNERMOST.get();
        while (task != null && task.finished) {
            task = task.outer;
        }
        if (task == null) {
            INNERMOST.remove();
        } else {
            INNERMOST.set(task);
        }
        return task;
    }

    void finish() {
        finished = true;
        current();
    }

    /** ShedLock has no way to report a loss, and an exception would hide the task's result. */
    void release() {
        try {
            hold.close();
        } catch (LockLostException e) {
            logLoss(e);
        }
    }

    /** Logs after the release, because a logger may block. */
    void releaseOverdue() {
        release();
        LOG.log(System.Logger.Level.WARNING, "released " + hold + ": its task has run for longer than lockAtMostFor");
    }

    private void logLoss(LockLostException loss) {
        if (lossLogged.compareAndSet(false, true)) {
            LOG.log(System.Logger.Level.WARNING, "the task may overlap with another run: " + loss.getMessage());
        }
    }
}
