package io.github.distlock;

import java.time.Instant;
import java.util.Map;

/**
 * A holder or waiter of a lock.
 *
 * @param name the name of the lock
 * @param token the hold's fencing token, or 0 for a waiter
 * @param leaseId its lease, which {@link Hold#handOver} accepts
 * @param owner the label of its client
 * @param principal its authenticated identity
 * @param shared whether the hold or request is shared
 * @param permits how many of a semaphore's permits it has or wants
 * @param since when it was granted, or joined the queue
 * @param metadata the metadata of the hold or request
 * @param leaseEnded whether its lease has ended, so that its hold or queue position is being freed, and its token is not live
 */
public record Party(String name, long token, long leaseId, String owner, String principal, boolean shared, int permits, Instant since,
        Map<String, String> metadata, boolean leaseEnded) {
    /** Creates a holder or waiter whose lease has not ended. */
    public Party(String name, long token, long leaseId, String owner, String principal, boolean shared, int permits, Instant since,
            Map<String, String> metadata) {
        this(name, token, leaseId, owner, principal, shared, permits, since, metadata, false);
    }

    /** Returns a holder in the form that {@link Distlock#recall} accepts. */
    public Holder asHolder() {
        return new Holder(name, token, owner, metadata);
    }

    static Party from(String name, Json party) {
        return new Party(name, party.number("token"), party.number("leaseId"), party.text("owner"), party.text("principal"),
                party.text("mode").equals("shared"), (int) party.number("permits"), party.time("since"), party.texts("metadata"),
                party.flag("leaseEnded"));
    }
}
