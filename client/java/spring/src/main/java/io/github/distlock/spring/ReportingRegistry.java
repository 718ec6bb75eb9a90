package io.github.distlock.spring;

import io.github.distlock.Hold;
import io.github.distlock.LockOptions;
import io.github.distlock.Locker;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.concurrent.TimeoutException;
import org.jspecify.annotations.Nullable;
import org.springframework.integration.util.CheckedCallable;
import org.springframework.integration.util.CheckedRunnable;

/**
 * A registry whose {@code executeLocked} reports how its work ended, as {@link Hold#recordOutcome} describes. It is a separate class,
 * because its methods name types that Spring Integration lacks before 6.2, where Spring could not inspect such a bean.
 *
 * <p>If the work throws and the lock was lost, {@code executeLocked} throws the {@link ConcurrentModificationException} of
 * {@link RegistryLock#unlock}, with the work's exception suppressed.
 */
public final class ReportingRegistry extends DistlockRegistry {
    /** Creates a registry with the default options, whose lock names start with {@code spring/}. */
    public ReportingRegistry(Locker locker) {
        super(locker);
    }

    /** Creates a registry with a prefix for its lock names, and options such as the TTL. */
    public ReportingRegistry(Locker locker, String prefix, LockOptions options) {
        super(locker, prefix, options);
    }

    @Override
    public <E extends Throwable> void executeLocked(Object key, CheckedRunnable<E> work) throws E, InterruptedException {
        executeLocked(key, asCallable(work));
    }

    @Override
    public <T, E extends Throwable> T executeLocked(Object key, CheckedCallable<T, E> work) throws E, InterruptedException {
        var job = new ReportedWork<>(obtain(key), work);
        try {
            return super.executeLocked(key, job);
        } catch (ConcurrentModificationException e) {
            throw job.withFailure(e);
        }
    }

    @Override
    public <E extends Throwable> void executeLocked(Object key, Duration wait, CheckedRunnable<E> work) throws E, InterruptedException, TimeoutException {
        executeLocked(key, wait, asCallable(work));
    }

    @Override
    public <T, E extends Throwable> T executeLocked(Object key, Duration wait, CheckedCallable<T, E> work) throws E, InterruptedException, TimeoutException {
        var job = new ReportedWork<>(obtain(key), work);
        try {
            return super.executeLocked(key, wait, job);
        } catch (ConcurrentModificationException e) {
            throw job.withFailure(e);
        }
    }

    private static <E extends Throwable> CheckedCallable<Boolean, E> asCallable(CheckedRunnable<E> work) {
        return () -> {
            work.run();
            return true;
        };
    }

    /** Records the work's outcome, and keeps its exception, which Spring replaces if unlock throws. */
    private static final class ReportedWork<T, E extends Throwable> implements CheckedCallable<T, E> {
        private final RegistryLock lock;
        private final CheckedCallable<T, E> work;
        private @Nullable Throwable failure;

        ReportedWork(RegistryLock lock, CheckedCallable<T, E> work) {
            this.lock = lock;
            this.work = work;
        }

        @Override
        public T call() throws E {
            Hold hold = lock.outermostHold();
            try {
                return work.call();
            } catch (Throwable t) {
                failure = t;
                throw t;
            } finally {
                if (hold != null) { // reentrant work is only a part of the job
                    hold.recordOutcome(failure);
                }
            }
        }

        /** Adds the work's exception to the one that left executeLocked. */
        ConcurrentModificationException withFailure(ConcurrentModificationException thrown) {
            if (failure != null && !failure.equals(thrown)) {
                thrown.addSuppressed(failure);
            }
            return thrown;
        }
    }
}
