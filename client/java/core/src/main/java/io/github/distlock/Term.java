package io.github.distlock;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/** One term of leadership. The leader has its own thread, so that the interrupt that deposes it cannot be confused with the caller's. */
final class Term {
    /** How long a leader may outlive its lock before the client warns. */
    private static final long STUCK_AFTER = TimeUnit.SECONDS.toNanos(10);

    private final Session session;
    private final Hold hold;
    private final CompletableFuture<Boolean> finished = new CompletableFuture<>();
    private volatile @Nullable Throwable failure;

    Term(Session session, Hold hold) {
        this.session = session;
        this.hold = hold;
    }

    /** Runs the leader, releases the lock once it has stopped, and reports whether a loss or recall ended the term. */
    @SuppressWarnings("FutureReturnValueIgnored")
    boolean run(Leader leader) throws InterruptedException, ExecutionException {
        var over = new CountDownLatch(1);
        hold.onRecallOrEnd(() -> {
            if (hold.wasDeposed()) { // the leader's own release does not interrupt it
                over.countDown();
            }
        });
        finished.thenRun(over::countDown);
        hold.lost().thenRun(this::warnIfStuck);
        Thread thread = new Thread(() -> lead(leader), "distlock-leader");
        boolean interrupted = true;
        boolean deposed;
        try {
            thread.start();
            over.await();
            interrupted = false;
        } finally {
            if (thread.isAlive()) {
                thread.interrupt();
                finished.join();
            }
            if (!interrupted) {
                hold.recordOutcome(failure);
            }
            deposed = resign() || hold.wasDeposed();
            if (deposed || interrupted) {
                logUnexpectedFailure();
            }
        }
        if (failure != null && !deposed) {
            throw new ExecutionException(failure);
        }
        return deposed;
    }

    /** Warns if the leader outlives its lost lock, because the candidate cannot campaign again until it returns. */
    @SuppressWarnings("FutureReturnValueIgnored")
    private void warnIfStuck() {
        String message = "the deposed leader of " + hold + " is still running, and cannot campaign again; make it return when it is interrupted";
        var alarm = new Alarm(session, () -> session.warn(List.of(), message));
        synchronized (session) {
            alarm.set(session.now() + STUCK_AFTER);
        }
        finished.thenRun(() -> {
            synchronized (session) {
                alarm.clear();
            }
        });
    }

    private void logUnexpectedFailure() {
        Throwable thrown = failure;
        boolean expected = thrown == null || thrown instanceof InterruptedException || thrown instanceof LockLostException;
        if (!expected) {
            Log.warn("the deposed leader of " + hold + " failed", thrown);
        }
    }

    private void lead(Leader leader) {
        session.markWorkThread();
        try {
            leader.lead(hold);
        } catch (Throwable t) {
            failure = t;
        } finally {
            finished.complete(true);
        }
    }

    private boolean resign() {
        try {
            hold.close();
            return false;
        } catch (LockLostException e) {
            return true;
        }
    }
}
