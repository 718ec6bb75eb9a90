package io.github.distlock;

/** The work of an elected leader. See {@link Distlock#elect}. */
@FunctionalInterface
public interface Leader {
    /** Leads for one term, which ends when it returns, so wait for any asynchronous work. It must return soon after its thread is interrupted. */
    void lead(Hold hold) throws Exception;
}
