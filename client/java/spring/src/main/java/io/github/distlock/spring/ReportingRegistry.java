package io.github.distlock.spring;

import io.github.distlock.Hold;
import io.github.distlock.LockOptions;
import io.github.distlock.Locker;
import java.time.Duration;
import java.util.concurrent.TimeoutException;
import org.springframework.integration.util.CheckedCallable;
import org.springframework.integration.util.CheckedRunnable;

/**
 * A registry whose {@code executeLocked} reports how its work ended, as {@link Hold#recordOutcome} describes. It is a separate class,
 * because its methods name types that Spring Integration lacks before 6.2, where Spring could not inspect such a bean.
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
        super.executeLocked(key, reporting(key, asCallable(work)));
    }

    @Override
    public <T, E extends Throwable> T executeLocked(Object key, CheckedCallable<T, E> work) throws E, InterruptedException {
        return super.executeLocked(key, reporting(key, work));
    }

    @Override
    public <E extends Throwable> void executeLocked(Object key, Duration wait, CheckedRunnable<E> work) throws E, InterruptedException, TimeoutException {
        super.executeLocked(key, wait, reporting(key, asCallable(work)));
    }

    @Override
    public <T, E extends Throwable> T executeLocked(Object key, Duration wait, CheckedCallable<T, E> work) throws E, InterruptedException, TimeoutException {
        return super.executeLocked(key, wait, reporting(key, work));
    }

    private <T, E extends Throwable> CheckedCallable<T, E> reporting(Object key, CheckedCallable<T, E> work) {
        return () -> {
            Hold hold = obtain(key).outermostHold();
            if (hold == null) { // reentrant work is only a part of the job
                return work.call();
            }
            try {
                T result = work.call();
                hold.recordOutcome(null);
                return result;
            } catch (Throwable failure) {
                hold.recordOutcome(failure);
                throw failure;
            }
        };
    }

    private static <E extends Throwable> CheckedCallable<Boolean, E> asCallable(CheckedRunnable<E> work) {
        return () -> {
            work.run();
            return true;
        };
    }
}
