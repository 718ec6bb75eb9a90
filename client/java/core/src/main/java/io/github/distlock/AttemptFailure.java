package io.github.distlock;

import java.io.IOException;

/** A failed attempt that a retry may overcome. Callers never see it. */
final class AttemptFailure extends DistlockException {
    private static final long serialVersionUID = 1;

    /** What is known about the attempt. */
    enum Kind {
        /** The server may have executed the request. */
        UNKNOWN,
        /** The request did not reach a server. */
        UNSENT,
        /** The request had no effect, and a retry at the same endpoint would fail in the same way. */
        PERMANENT
    }

    final Kind kind;
    /** With OTHER_CLUSTER, the ID of the cluster that responded. */
    final String cluster;

    AttemptFailure(Kind kind, String message) {
        this(kind, "UNAVAILABLE", message, "");
    }

    AttemptFailure(Kind kind, String reason, String message, String cluster) {
        super(reason, message);
        this.kind = kind;
        this.cluster = cluster;
    }

    /** Reports whether a connection was refused or broke, as opposed to an error response. */
    boolean isConnectionFailure() {
        return getCause() instanceof IOException;
    }

    @Override
    boolean isDefinite() {
        return false;
    }

    @Override
    DistlockException copy() {
        return new UnavailableException(getMessage());
    }
}
