package io.github.distlock;

import java.time.Instant;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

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
 * @param slots a holder's slots on a semaphore
 * @param slotNames the names of those slots, in the same order, if they have any
 * @param wantedSlots the first 16 slot names that a waiter lists
 * @param changedAt when a holder last set its metadata, as with {@link Hold#setProgress}, or null if it never has
 */
public record Party(String name, long token, long leaseId, String owner, String principal, boolean shared, int permits, Instant since,
        Map<String, String> metadata, boolean leaseEnded, List<Integer> slots, List<String> slotNames, List<String> wantedSlots,
        @Nullable Instant changedAt) {
    /** Returns a holder in the form that {@link Distlock#recall} accepts. */
    public Holder asHolder() {
        return new Holder(name, token, owner, metadata);
    }

    static Party from(String name, Json party) {
        boolean isHolder = party.has("token"); // the field slots has numbers for a holder, and names for a waiter
        return new Party(name, party.number("token"), party.number("leaseId"), party.text("owner"), party.text("principal"),
                party.text("mode").equals("shared"), (int) party.number("permits"), party.time("since"), party.texts("metadata"),
                party.flag("leaseEnded"), isHolder ? party.integers("slots") : List.of(), party.strings("slotNames"),
                isHolder ? List.of() : party.strings("slots"), party.timeOrNull("changedAt"));
    }
}
