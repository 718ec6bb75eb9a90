package io.github.distlock;

import java.util.Objects;
import java.util.Set;

/** A failed distlock operation. */
public class DistlockException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final String reason;

    DistlockException(String reason, String message) {
        super(message);
        this.reason = reason;
    }

    /**
     * Returns the server's reason, such as {@code DEADLOCK} or {@code PERMISSION_DENIED}, or one of the client's: {@code LOST},
     * {@code RELEASED}, {@code CLOSED}, {@code UNAVAILABLE}, {@code STALE} or {@code NO_PASS}.
     */
    public final String reason() {
        return reason;
    }

    @Override
    public final String getMessage() {
        return Objects.requireNonNull(super.getMessage());
    }

    /** Returns an equal exception with the caller's stack. try-with-resources fails if its body and close throw the same object. */
    DistlockException copy() {
        return new DistlockException(reason, getMessage());
    }

    /** Reports whether this is the server's final answer, which leaves no doubt about the outcome. */
    boolean isDefinite() {
        return !Set.of("UNAVAILABLE", "INTERNAL", "RESOURCE_EXHAUSTED", "LOST", "RELEASED", "CLOSED").contains(reason);
    }

    /** Returns the exception that a future failed with. */
    static DistlockException unwrap(Throwable failure) {
        for (Throwable t = failure; t != null; t = t.getCause()) {
            if (t instanceof DistlockException e) {
                return e;
            }
        }
        return new DistlockException("INTERNAL", failure.toString());
    }
}
