package io.github.distlock;

/** Work whose outcome a hold reports. See {@link Hold#runJob}. */
@FunctionalInterface
public interface Job<E extends Throwable> {
    /** Does the work, and throws if it fails. */
    void run() throws E;
}
