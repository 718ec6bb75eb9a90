package io.github.distlock;

import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import org.jspecify.annotations.Nullable;

/** A failed distlock operation. */
public class DistlockException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Not a subclass, because stack traces would show its name. */
    final @Nullable Refusal refusal;

    private final String reason;

    DistlockException(String reason, String message) {
        this(reason, message, null);
    }

    DistlockException(String reason, String message, @Nullable Refusal refusal) {
        super(message);
        this.reason = reason;
        this.refusal = refusal;
    }

    /**
     * Returns the server's reason, such as {@code DEADLOCK} or {@code PERMISSION_DENIED}, or one of the client's: {@code LOST},
     * {@code RELEASED}, {@code CLOSED}, {@code UNAVAILABLE}, {@code STALE}, {@code NO_PASS} or {@code CONNECTION_IN_USE}.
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
        var copy = new DistlockException(reason, getMessage());
        copy.initCause(getCause());
        return copy;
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
        boolean wrapped = failure instanceof ExecutionException || failure instanceof CompletionException;
        Throwable cause = wrapped ? Objects.requireNonNullElse(failure.getCause(), failure) : failure;
        var internal = new DistlockException("INTERNAL", "the client failed: " + cause);
        internal.initCause(cause);
        return internal;
    }
}
