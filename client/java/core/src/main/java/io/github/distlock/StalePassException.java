package io.github.distlock;

/** A guard rejected a write, because the resource has seen a newer token. Do not retry it. */
public final class StalePassException extends DistlockException {
    private static final long serialVersionUID = 1;

    private final long stored;

    StalePassException(String resource, long token, long stored) {
        super("STALE", "token " + token + " is stale: \"" + resource + "\" has seen " + stored);
        this.stored = stored;
    }

    /** Returns the resource's floor, which is above the rejected token. */
    public long stored() {
        return stored;
    }
}
