package io.github.distlock;

/** The lock was not free before the wait ended. The message names its holder, or who closed it. */
public final class NotAcquiredException extends DistlockException {
    private static final long serialVersionUID = 1;

    /** Whether the lock had no holder and no waiter, as during a lock-delay. */
    final boolean isOnlyDelayed;

    NotAcquiredException(String reason, String message) {
        this(reason, message, false);
    }

    NotAcquiredException(String reason, String message, boolean isOnlyDelayed) {
        super(reason, message);
        this.isOnlyDelayed = isOnlyDelayed;
    }

    @Override
    DistlockException copy() {
        return new NotAcquiredException(reason(), getMessage(), isOnlyDelayed);
    }
}
