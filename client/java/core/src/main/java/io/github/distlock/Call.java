package io.github.distlock;

import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** One operation that blocks its caller's thread. It retries until its deadline, and ends early on an interrupt or an abort. */
final class Call implements AutoCloseable {
    /** A successful attempt. */
    record Reply(Json body, Attempt attempt) {}

    /** How long a call looks for a server before it warns. */
    private static final long WARN_AFTER = TimeUnit.SECONDS.toNanos(2);

    final long deadline;
    /** The hold that the call serves. While that is in use, the call works even on a closed client. */
    final @Nullable HoldState hold;
    /** Why the last failed attempt failed. */
    @Nullable AttemptFailure lastFailure;
    private final Session session;
    private final CompletableFuture<DistlockException> aborted = new CompletableFuture<>();
    /** Whether an attempt may have had an effect. */
    private boolean delivered;
    private long failingSince = LeaseClock.NEVER;
    /** When to stop retrying at a cluster whose level is too low. */
    private long levelDeadline = LeaseClock.NEVER;

    /** Starts a call with the client's timeout. */
    Call(Session session) {
        this(session, session.now() + session.timeout);
    }

    /** Starts a call for a hold, with the client's timeout. */
    Call(Session session, HoldState hold) {
        this(session, session.now() + session.timeout, hold);
    }

    Call(Session session, long deadline) {
        this(session, deadline, null);
    }

    Call(Session session, long deadline, @Nullable HoldState hold) {
        this.session = session;
        this.hold = hold;
        this.deadline = deadline;
        session.register(this);
    }

    /** Makes a call of one request, with the client's timeout. */
    static Reply invokeAlone(Session session, String path, Map<String, ?> fields) throws InterruptedException {
        try (Call call = new Call(session)) {
            return call.invoke(path, fields, null);
        }
    }

    void abort(DistlockException why) {
        aborted.complete(why);
    }

    /** Runs a task when the call is aborted, possibly with the session's monitor held. */
    @SuppressWarnings("FutureReturnValueIgnored")
    void onAbort(Runnable task) {
        aborted.thenRun(task);
    }

    void checkAborted() throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        if (aborted.isDone()) {
            throw aborted.join().copy();
        }
    }

    /** Reports whether an attempt since the last use of this method may have had an effect. */
    boolean takeDelivered() {
        boolean result = delivered;
        delivered = false;
        return result;
    }

    /** Returns the timeout for an attempt that does not wait. It leaves time to try every endpoint. */
    long attemptTimeout() {
        return Math.min(Math.min(Servers.ATTEMPT_TIMEOUT, session.timeout / session.servers.size()), deadline - session.now());
    }

    Reply invoke(String path, Map<String, ?> fields, Servers.@Nullable Cluster issuer) throws InterruptedException {
        return retry(() -> session.servers.send(path, fields, issuer, attemptTimeout()), false);
    }

    /** Breaks or recalls the hold with a token, or with 0 all holds, which is not repeated if it may have worked. It returns false if there is none. */
    boolean endHolds(String path, Map<String, ?> fields, long token, Servers.@Nullable Cluster issuer) throws InterruptedException {
        lastFailure = null;
        try {
            retry(() -> {
                if (token == 0 && lastFailure != null && lastFailure.mayHaveTakenEffect(false)) {
                    throw new UnavailableException(
                            "the outcome is unknown, and a retry could affect the next holder; inspect the lock, then retry with its token");
                }
                return session.servers.send(path, fields, issuer, attemptTimeout());
            }, false);
            return true;
        } catch (LockLostException e) {
            return false;
        }
    }

    /** Makes attempts until a server answers one. {@code waits} means that they may wait for a lock. */
    Reply retry(Supplier<Attempt> attempts, boolean waits) throws InterruptedException {
        Set<Route> unusable = new HashSet<>();
        Backoff backoff = new Backoff();
        while (true) {
            checkAborted();
            boolean deliveredBefore = delivered;
            delivered = true;
            Attempt attempt = attempts.get();
            try {
                return new Reply(await(attempt.response), attempt);
            } catch (AttemptFailure e) {
                lastFailure = e;
                noteLevel(e, attempt);
                delivered = deliveredBefore || e.mayHaveTakenEffect(waits);
                if (e.kind == AttemptFailure.Kind.PERMANENT) {
                    unusable.add(attempt.route);
                } else {
                    unusable.remove(attempt.route);
                    // A wait may have been working until it failed.
                    boolean mayHaveQueued = waits && e.mayHaveTakenEffect(true) && !session.servers.isSuspect(attempt);
                    warnIfUnreachable(mayHaveQueued ? session.now() : attempt.sent);
                }
            } catch (DistlockException e) {
                if (e.refusal == null) {
                    throw e;
                }
                // An overloaded server rejects a retry without checking whether it has the request already.
                boolean overloaded = deliveredBefore && e.reason().equals("RESOURCE_EXHAUSTED") && e.refusal.field().isEmpty();
                if (!overloaded) {
                    delivered = deliveredBefore || e.reason().equals("INTERNAL");
                    throw e;
                }
            } finally {
                attempt.response.cancel(false);
            }
            if (session.servers.coversAllEndpoints(unusable)) {
                throw session.servers.unavailable("no connection is possible");
            }
            long now = session.now();
            sleep(backoff.nextPause(now, session.servers.roundSize(attempt), waits ? now - attempt.sent : 0));
            if (session.now() >= levelDeadline && lastFailure != null) {
                throw new DistlockException(lastFailure.reason(), lastFailure.getMessage());
            }
            if (session.now() >= deadline) {
                throw session.servers.timedOut();
            }
        }
    }

    /** Even an unlimited wait gives the cluster's level only the client's timeout to rise. */
    private void noteLevel(AttemptFailure failure, Attempt attempt) {
        if (!failure.reason().equals("LEVEL_TOO_LOW")) {
            levelDeadline = LeaseClock.NEVER;
        } else if (levelDeadline == LeaseClock.NEVER) {
            levelDeadline = Math.min(deadline, attempt.sent + session.timeout);
        }
    }

    private void warnIfUnreachable(long failedAt) {
        if (failingSince == LeaseClock.NEVER || session.servers.respondedSince(failingSince)) {
            failingSince = failedAt;
        }
        boolean overdue = session.now() - failingSince >= WARN_AFTER && !session.servers.respondedSince(failingSince);
        if (overdue && session.servers.claimOutageWarning()) {
            session.warn(List.of(), session.servers.unavailable("waiting for a server").getMessage());
        }
    }

    /** Waits for a future that is certain to complete, and throws its failure. */
    <T> T await(CompletableFuture<T> future) throws InterruptedException {
        try {
            CompletableFuture.anyOf(future, aborted).get();
            checkAborted();
            return future.get();
        } catch (ExecutionException e) {
            DistlockException failure = DistlockException.unwrap(e);
            failure.fillInStackTrace();
            throw failure;
        }
    }

    /** Waits until a future succeeds or fails, but at most for the client's timeout. It throws if the deadline passes first. */
    void awaitCompletion(CompletableFuture<?> future) throws InterruptedException {
        try {
            CompletableFuture.anyOf(future, aborted).get(Math.min(session.timeout, deadline - session.now()), TimeUnit.NANOSECONDS);
        } catch (ExecutionException e) {
            // The future's failure does not affect the call.
        } catch (TimeoutException e) {
            if (session.now() >= deadline) {
                throw session.servers.timedOut();
            }
        }
        checkAborted();
    }

    /** Pauses, at most until the deadline. */
    void sleep(long nanos) throws InterruptedException {
        try {
            throw aborted.get(Math.min(nanos, deadline - session.now()), TimeUnit.NANOSECONDS).copy();
        } catch (TimeoutException | ExecutionException e) {
            // The call was not aborted.
        }
    }

    @Override
    public void close() {
        session.unregister(this);
    }
}
