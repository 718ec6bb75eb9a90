package io.github.distlock;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/** Decides which endpoint gets the next attempt, and which ones to dial in advance. It does no I/O. client/conformance/rules/choice.txt specifies it. */
final class Choice<E> {
    /** In a cluster of three, one of them is the next leader. */
    private static final int MAX_STANDBYS = 2;
    /** The servers are busy if a renewal takes this much more than twice the fastest. */
    private static final long BUSY_MARGIN = TimeUnit.MILLISECONDS.toNanos(50);

    /** What the client knows about an endpoint, from the best to the worst. */
    enum State {
        /** It has an open connection. */
        READY,
        /** It has no connection yet. */
        IDLE,
        /** The last dial failed. */
        DOWN,
        /** A probe is unanswered. */
        SILENT
    }

    /** It includes the current one. */
    List<E> endpoints;
    E current;

    private final Function<E, State> states;
    /** The endpoints that have failed since the last success, the most recent one last. */
    private final List<E> failed = new ArrayList<>();
    private long fastestRenewal = Long.MAX_VALUE;

    Choice(List<E> endpoints, Function<E, State> states) {
        this.endpoints = endpoints;
        this.states = states;
        current = endpoints.get(0);
    }

    boolean hasFailed(E endpoint) {
        return failed.contains(endpoint);
    }

    void endRound() {
        failed.clear();
    }

    /** Leaves the current endpoint. Once all connected ones have failed, it returns the others, to be dialed in the background. */
    List<E> failOver() {
        failed.retainAll(endpoints);
        failed.remove(current);
        failed.add(current);
        chooseNext();
        if (!hasFailed(current) || !isReady(current)) {
            return List.of();
        }
        return endpoints.stream().filter(endpoint -> !isReady(endpoint)).toList();
    }

    /** Every endpoint gets a turn, those in a better state first. After that, the connected ones alternate. Ties go in order. */
    void chooseNext() {
        List<E> inTurn = new ArrayList<>(endpoints);
        Collections.rotate(inTurn, -endpoints.indexOf(current));
        current = Collections.min(inTurn, Comparator.comparing(this::isLastResort).thenComparingInt(failed::indexOf).thenComparing(states));
    }

    /** Returns the ready endpoints besides the current one. */
    List<E> standbys() {
        return endpoints.stream().filter(endpoint -> !endpoint.equals(current) && isReady(endpoint)).toList();
    }

    /**
     * Records a renewal, and reports whether it was quick. Only then may the client open another connection, so that thousands of holders
     * reconnect only as fast as the servers can afford.
     */
    boolean renewed(long took) {
        fastestRenewal = Math.min(fastestRenewal, took);
        return took <= 2 * fastestRenewal + BUSY_MARGIN;
    }

    /** Returns false for fewer than three endpoints, which are not a cluster that can fail over. */
    boolean needsStandby() {
        return endpoints.size() > MAX_STANDBYS && standbys().size() < MAX_STANDBYS;
    }

    private boolean isReady(E endpoint) {
        return states.apply(endpoint) == State.READY;
    }

    /** Reports whether a call would probably wait for the endpoint in vain. */
    private boolean isLastResort(E endpoint) {
        return switch (states.apply(endpoint)) {
            case READY -> false;
            case IDLE -> hasFailed(endpoint);
            case DOWN, SILENT -> true;
        };
    }
}
