package io.github.distlock;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/**
 * A lease that the client renews, and the holds under it. It follows the rules under "Renewals" in proto/DESIGN.md. Until it is started,
 * nothing relies on the lease, so its deadline is not enforced. Its methods require the session's monitor, unless they say otherwise.
 */
final class LeaseState implements Renewer.Listener {
    /** The longest time between renewals, because only a renewal is certain to report a recall or a loss. */
    private static final long MAX_INTERVAL = TimeUnit.SECONDS.toNanos(30);

    /** A caller that waits for a renewal sent after {@code since}. */
    private record Verification(long since, CompletableFuture<Boolean> done) {}

    final long id;
    final long ttl;
    final Servers.Cluster cluster;
    /** Whether the lease belongs to one acquisition, and ends with it. */
    final boolean implicit;
    final Set<HoldState> holds = new LinkedHashSet<>();
    /** The lost holds that the server may still have, until the client releases them. */
    final Set<HoldState> givenUp = new HashSet<>();
    /** The acquisitions under this lease, which end with it. */
    final Set<Call> acquiring = new HashSet<>();
    final RequestSequence requests = new RequestSequence();
    LeaseReport report;
    @Nullable DistlockException ended;
    /** Why the last renewal failed, or an empty string. */
    String renewalError = "";
    /** When a stream last pushed a recall, or the loss of a hold whose grant had not arrived. */
    long pushedAt = Long.MIN_VALUE;

    private final Session session;
    private final Alarm alarm;
    private final TokenChecks tokenChecks;
    private final List<Verification> verifications = new ArrayList<>();
    private final Set<CompletableFuture<?>> releases = ConcurrentHashMap.newKeySet();
    /** Why the lease was closed, if it continues only for the holds that outlive that. */
    private @Nullable DistlockException closed;
    private boolean started;
    /** Whether a renewal has been requested since the last response. */
    private boolean renewing;
    /** Whether the next renewal follows a failed one. */
    private boolean retrying;
    private boolean warned;
    private long nextRenewal;
    private volatile boolean revokedInsteadOfExpiry;
    private volatile long goneAt = LeaseClock.NEVER;

    LeaseState(Session session, Attempt grant, long id, long ttl, long sent, boolean implicit) {
        session.checkOpen();
        this.session = session;
        this.cluster = grant.cluster;
        this.id = id;
        this.ttl = ttl;
        this.implicit = implicit;
        report = LeaseReport.granted(sent, ttl);
        alarm = new Alarm(session, this::tick);
        tokenChecks = new TokenChecks(session, this);
        nextRenewal = regularRenewal();
        session.leases.add(this);
        if (!cluster.equals(session.servers.cluster())) {
            end(Servers.otherCluster());
            return;
        }
        session.pushes.add(this, grant);
    }

    /** Waits for a renewal that is sent after this call. The caller must not hold the session's monitor. */
    void verify(Call call) throws InterruptedException {
        var done = new CompletableFuture<Boolean>();
        Alarm timeout = new Alarm(session, () -> done.completeExceptionally(session.servers.timedOut()));
        var verification = new Verification(session.now(), done);
        synchronized (session) {
            check();
            verifications.add(verification);
            timeout.set(call.deadline);
            if (!renewing) {
                renew();
            } else if (retrying) {
                retryAfterPause();
            }
            schedule();
        }
        try {
            call.await(done);
        } finally {
            synchronized (session) {
                timeout.clear();
                verifications.remove(verification);
            }
        }
    }

    /** Starts enforcing the deadline, or throws if the lease has already ended. */
    void start() {
        started = true;
        check();
        schedule();
    }

    /** Throws the error that ended or closed the lease, if any. */
    void check() {
        enforceDeadline();
        if (ended != null) {
            throw ended.copy();
        }
        if (closed != null) {
            throw closed.copy();
        }
    }

    /** Ends the lease at its deadline. An unacknowledged renewal may have extended it, so it is revoked once the work has had time to stop. */
    void enforceDeadline() {
        if (started && ended == null && session.now() >= report.expiry()) {
            end(new LockLostException(subject(), LockLostException.UNREACHABLE, "", renewalError));
            new Alarm(session, this::revokeInsteadOfExpiry).set(session.now() + ttl / 3);
        }
    }

    /** Reports whether the server has ended a hold only because its time ran out. It does not require the monitor. */
    boolean isTimeout(LockLostException loss) {
        boolean isOwnRevocation = revokedInsteadOfExpiry && loss.lossCause().equals("revoked") && loss.by().equals(session.owner);
        return loss.isServerTimeout || isOwnRevocation;
    }

    /** Stops renewing, and ends all holds and acquisitions. It sends nothing to the server. */
    void end(DistlockException why) {
        if (ended != null) {
            return;
        }
        DistlockException error = why instanceof LockLostException loss ? loss.about(subject()) : why;
        ended = error;
        goneAt = session.now() + ttl + TimeUnit.SECONDS.toNanos(1);
        alarm.clear();
        session.leaseEnded(this);
        acquiring.forEach(call -> call.abort(error));
        failVerifications(error);
        List.copyOf(holds).forEach(hold -> hold.leaseEnded(error));
    }

    /** Ends an implicit lease with its hold, and a closed one with its last. The server's copy is then left to expire. */
    void holdEnded(HoldState hold, DistlockException why) {
        holds.remove(hold);
        if (implicit) {
            end(why);
        } else if (closed != null && holds.stream().noneMatch(HoldState::inUse)) {
            end(closed);
        }
    }

    /**
     * Cancels the acquisitions, reports the holds as lost, and frees them. If some outlive that, the lease continues for them.
     * Lock-delays apply to the holds that were lost before, and to all if the lease itself is closed under another thread's work.
     */
    List<CompletableFuture<?>> close(DistlockException why) {
        holds.forEach(HoldState::spareClosingThread);
        holds.stream().filter(hold -> hold.hasLockDelay() || hold.isJob).toList().forEach(HoldState::refresh); // a deadline may have passed unnoticed
        if (ended != null) {
            return implicit ? List.of() : List.of(revoke());
        }
        List<HoldState> ending = holds.stream().filter(hold -> hold.inUse() && !hold.outlivesClose()).toList();
        boolean interruptsWork = !session.isClosed() && ending.stream().anyMatch(HoldState::inUseByOtherThread);
        if (holds.stream().anyMatch(HoldState::outlivesClose)) {
            closed = why;
            acquiring.forEach(call -> call.abort(why));
            if (interruptsWork) {
                ending.stream().filter(HoldState::hasLockDelay).forEach(HoldState::giveUpOnClose);
            }
            List<HoldState> toRelease = ending.stream().filter(HoldState::inUse).toList();
            toRelease.forEach(hold -> hold.leaseEnded(why));
            return release(toRelease);
        }
        end(why);
        if (implicit) {
            return release(ending);
        }
        if (interruptsWork) {
            return List.of(revoke());
        }
        // Abandoning the lease would skip a lost hold's lock-delay, and record a lost job as released.
        if (givenUp.stream().anyMatch(hold -> hold.hasLockDelay() || hold.isLostJob())) {
            List<CompletableFuture<?>> deliveries = new ArrayList<>(release(ending));
            deliveries.addAll(release(givenUp.stream().filter(hold -> hold.isLostJob() && !hold.hasLockDelay()).toList()));
            deliveries.add(revoke());
            return List.copyOf(deliveries);
        }
        return List.of(session.cleanup.deliver("locks/abandon", Map.of("leaseId", id, "endLease", true), cluster, this::mayExist));
    }

    /** Revokes the lease, which starts its holds' lock-delays. It lets the pending releases go first, because they must get none. */
    CompletableFuture<?> revoke() {
        return session.cleanup.deliverAfter(List.copyOf(releases), "leases/revoke", revocation(), cluster, this::mayExist);
    }

    /** Records a release until its delivery has ended, and returns it. */
    @SuppressWarnings({"FutureReturnValueIgnored", "CollectionUndefinedEquality"})
    CompletableFuture<?> trackRelease(CompletableFuture<?> release) {
        releases.add(release);
        release.whenComplete((result, failure) -> releases.remove(release));
        return release;
    }

    /** Reports whether the server may still have the lease. It does not require the monitor. */
    boolean mayExist() {
        return session.now() < goneAt;
    }

    /** Sends an extra renewal now, which is not retried. */
    void refresh() {
        if (ended == null) {
            session.renewer.renew(this, true);
        }
    }

    /** Handles a pushed event whose details only a renewal reports. It makes the pending grants doubtful. */
    void fetchNews() {
        pushedAt = session.now();
        refresh();
    }

    /** Applies a pushed loss of the lease or of one hold. A deadline that has passed takes precedence. */
    void applyLoss(Json loss) {
        enforceDeadline();
        long token = loss.number("token");
        if (token == 0) {
            end(new LockLostException(subject(), loss.text("cause"), loss.text("by"), loss.text("reason")));
            return;
        }
        HoldState lost = holds.stream().filter(hold -> hold.token == token).findAny().orElse(null);
        if (lost == null) {
            fetchNews();
        } else {
            lost.applyLoss(loss);
        }
    }

    @Override
    public void renewed(long sent, Json result) {
        enforceDeadline();
        LeaseReport previous = report;
        if (ended != null || sent < previous.sent()) {
            return;
        }
        if (result.has("problem")) {
            end(LockLostException.reported(subject(), result.object("problem")));
            return;
        }
        report = LeaseReport.renewed(sent, result);
        renewing = false;
        warned = false;
        renewalError = "";
        List.copyOf(holds).forEach(HoldState::update);
        if (ended != null) {
            return;
        }
        tokenChecks.renewed(previous);
        boolean usable = session.now() < report.expiry();
        verifications.stream().filter(verification -> usable && sent > verification.since).forEach(verification -> verification.done.complete(true));
        verifications.removeIf(verification -> verification.done.isDone());
        if (verifications.isEmpty()) {
            nextRenewal = regularRenewal();
        } else {
            renew();
        }
        schedule();
    }

    @Override
    public void renewalFailed(DistlockException failure, long maxPause) {
        if (failure.isDefinite()) {
            failVerifications(failure);
        }
        if (renewing) { // otherwise an old attempt has failed after a newer one succeeded
            renewalError = failure.getMessage();
            retrying = true;
            retryAfterPause();
            if (maxPause != LeaseClock.NEVER) {
                nextRenewal = Math.min(nextRenewal, session.now() + maxPause);
            }
            schedule();
        }
    }

    String subject() {
        return "lease " + id;
    }

    private void revokeInsteadOfExpiry() {
        revokedInsteadOfExpiry = true;
        session.cleanup.post("leases/revoke", revocation(), cluster, this::mayExist);
    }

    private Map<String, ?> revocation() {
        return Map.of("leaseId", id, "own", true, "by", session.owner);
    }

    private static List<CompletableFuture<?>> release(List<HoldState> holds) {
        return holds.stream().<CompletableFuture<?>>map(hold -> hold.sendRelease(0)).toList();
    }

    private void failVerifications(DistlockException error) {
        verifications.forEach(verification -> verification.done.completeExceptionally(error.copy()));
        verifications.clear();
    }

    private void retryAfterPause() {
        boolean holdLags = !implicit && !holds.stream().allMatch(HoldState::isVouched);
        long now = session.now();
        boolean isUrgent = holdLags || !verifications.isEmpty();
        long pause = Backoff.renewalPause(ttl, isUrgent ? 0 : report.expiry() - now);
        nextRenewal = Math.min(nextRenewal, now + Threads.jitter(pause));
    }

    private long regularRenewal() {
        boolean allVouched = holds.stream().allMatch(HoldState::isVouched);
        return report.sent() + Math.min(ttl / (allVouched ? 3 : 12), MAX_INTERVAL);
    }

    private long warningTime() {
        return started && !warned ? report.sent() + ttl / 2 : LeaseClock.NEVER;
    }

    private void schedule() {
        if (ended == null) {
            alarm.set(Math.min(started ? report.expiry() : LeaseClock.NEVER, Math.min(nextRenewal, warningTime())));
        }
    }

    private void tick() {
        enforceDeadline();
        if (ended != null) {
            return;
        }
        try {
            if (session.now() >= warningTime()) {
                warn();
            }
            if (session.now() >= nextRenewal) {
                renew();
            }
        } finally {
            schedule(); // the deadline applies even if the JVM could not start a thread
        }
    }

    /** A pending attempt does not delay the next one, and still counts if it succeeds later. */
    private void renew() {
        renewing = true;
        retrying = false;
        nextRenewal = session.now() + Backoff.repeatAfter(ttl);
        session.renewer.renew(this, !verifications.isEmpty());
    }

    private void warn() {
        warned = true;
        List<String> names = holds.stream().filter(HoldState::inUse).flatMap(hold -> hold.names.stream()).toList();
        long millis = TimeUnit.NANOSECONDS.toMillis(report.expiry() - session.now());
        String subject = names.size() == 1 ? HoldState.describe(names) : subject();
        String why = renewalError.isEmpty() ? "no response" : renewalError;
        session.warn(names, subject + " will be lost in " + millis + " ms unless a renewal succeeds (" + why + ")");
    }
}
