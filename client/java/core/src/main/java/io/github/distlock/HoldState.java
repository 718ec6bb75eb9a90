package io.github.distlock;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.jspecify.annotations.Nullable;

/**
 * A granted acquisition. It joins its lease at once, so that every later renewal applies to it. Until it is published, the caller
 * knows nothing of it, and its deadline is not enforced. Its methods require the session's monitor.
 */
final class HoldState {
    final LeaseState lease;
    final long token;
    final List<String> names;
    final String subject;
    final Signal<LockLostException> lost = new Signal<>();
    final Signal<Recall> recalled = new Signal<>();
    @Nullable DistlockException ended;
    /** Why the holder must stop. It is {@code ended}, except that a deposed leader gets a loss while its lock is still renewed. */
    @Nullable DistlockException reported;
    @Nullable Recall recall;
    OnClose onClose = OnClose.RELEASE;
    @Nullable LossInterrupt interrupt;
    /** Set by the first progress report. */
    @Nullable Reporter reporter;
    /** The fields of the outcome that the release will report. */
    @Nullable Map<String, Object> outcome;
    /** Whether the holder has the client record its work's outcome, so that a later success clears a failure. */
    boolean isJob;
    @Nullable Thread acquirer;

    private final Session session;
    private final String requestId;
    private final long lockDelay;
    private final HoldLimit limit;
    private final long joined;
    private final Alarm alarm;
    /** An explicit lease's deadline before the request. It applies until a renewal vouches for the hold. */
    private long unvouchedDeadline;
    private long recallDeadline = LeaseClock.NEVER;
    private boolean published;
    private boolean expiredByCaller;

    HoldState(Session session, LeaseState lease, Json grant, long lockDelay, long requested, long unvouchedDeadline) {
        this.session = session;
        this.lease = lease;
        this.lockDelay = lockDelay;
        this.unvouchedDeadline = unvouchedDeadline;
        token = grant.number("token");
        requestId = grant.text("requestId");
        names = grant.objects("locks").stream().map(lock -> lock.text("name")).toList();
        subject = describe(names);
        joined = session.now();
        limit = new HoldLimit(grant.nanos("holdAtMost"), lease.ttl, requested, joined);
        alarm = new Alarm(session, this::schedule);
        lease.holds.add(this);
        if (lease.ended != null) {
            leaseEnded(lease.ended);
        }
        update(); // a renewal may have overtaken the grant
    }

    static String describe(List<String> names) {
        return (names.size() == 1 ? "lock \"" : "locks \"") + String.join("\", \"", names) + "\"";
    }

    /** Reports whether the caller relies on the hold. */
    boolean inUse() {
        return published && ended == null;
    }

    /** Reports whether the hold is in use, and another thread than the current one has acquired it. */
    boolean inUseByOtherThread() {
        return inUse() && !Thread.currentThread().equals(acquirer);
    }

    boolean outlivesClose() {
        return inUse() && onClose != OnClose.RELEASE;
    }

    boolean hasLockDelay() {
        return lockDelay > 0;
    }

    /** Reports whether a loss has stopped a job. The client stops before the server does, which must not record a plain release. */
    boolean isLostJob() {
        return isJob && ended instanceof LockLostException loss && !loss.lossCause().equals(LockLostException.CLOSED);
    }

    /** Returns when the client stops relying on the hold, unless a renewal succeeds. */
    long deadline() {
        return Math.min(ownDeadline(), lease.report.expiry());
    }

    boolean isVouched() {
        return unvouchedDeadline == LeaseClock.NEVER;
    }

    /** Returns the fields that identify the hold in a request. */
    Map<String, Object> identity() {
        return new HashMap<>(Map.of("leaseId", lease.id, "name", names.get(0), "token", token));
    }

    /** Shares the hold with the caller, or throws if it has ended or its deadline has passed. */
    void publish(LockOptions options) {
        if (session.now() >= deadline()) {
            end(lossAtDeadline());
        }
        if (ended != null) {
            throw ended.copy();
        }
        lease.start();
        published = true;
        acquirer = Thread.currentThread();
        onClose = options.onClose;
        interrupt = options.interruptOnLoss ? new LossInterrupt(Thread.currentThread()) : null;
        if (onClose == OnClose.DEPOSE && session.isClosed()) {
            report(Session.closedLoss(subject));
        }
        announceRecall();
        schedule();
    }

    /** Ends the hold if a deadline has passed, and returns the time left. Once it has returned 0, it always does. */
    long refresh() {
        long now = session.now();
        lease.enforceDeadline();
        if (inUse() && now >= ownDeadline()) {
            giveUp(lossAtDeadline());
        }
        return ended != null ? 0 : deadline() - now;
    }

    /** Applies the lease's last renewal. */
    void update() {
        refresh();
        LeaseReport report = lease.report;
        Json loss = report.lost().get(token);
        if (loss != null) {
            applyLoss(loss);
        }
        if (ended != null) {
            return;
        }
        if (report.sent() > joined) {
            unvouchedDeadline = LeaseClock.NEVER;
        }
        Json entry = report.recalls().get(token);
        if (entry != null && !entry.flag("holdLimit")) {
            recall = new Recall(entry.text("by"), entry.text("reason"), entry.number("toLeaseId"));
            recallDeadline = LeaseClock.deadline(report.sent(), entry.nanos("remaining"));
        }
        limit.update(report.sent(), entry);
        if (published) {
            announceRecall();
            schedule();
        }
    }

    /** Applies a loss that the server has reported. A deadline that has passed takes precedence. */
    void applyLoss(Json loss) {
        refresh();
        end(new LockLostException(subject, loss.text("cause"), loss.text("by"), loss.text("reason")));
    }

    void leaseEnded(DistlockException why) {
        if (why instanceof LockLostException loss) {
            end(loss.lossCause().equals(LockLostException.UNREACHABLE) ? lossAtDeadline() : loss.about(subject));
        } else {
            end(published ? lossByClose() : why);
        }
    }

    /** Ends the hold because its lease is closed under running work, and keeps the lock for its lock-delay. */
    void giveUpOnClose() {
        giveUp(lossByClose());
    }

    /** Prepares for the loss that the current thread causes by closing the lease or client. An interrupt would hit that thread's later work. */
    void spareClosingThread() {
        if (interrupt != null && !outlivesClose()) {
            interrupt.spareCurrentThread();
        }
    }

    /** Stops relying on the hold, without telling the server. */
    void markReleased() {
        end(new DistlockException("RELEASED", subject + " has been released"));
    }

    /** Retries the release until it is acknowledged or the lease has expired. A {@code toLeaseId} of 0 means no handover. */
    CompletableFuture<?> sendRelease(long toLeaseId) {
        Map<String, Object> fields = identity();
        if (!lease.implicit) {
            fields.put("requestId", requestId);
        }
        if (expiredByCaller) {
            fields.put("outcome", Map.of("succeeded", false, "detail", TimeoutException.class.getName()));
        } else if (isLostJob() && ended instanceof LockLostException loss) {
            fields.put("outcome", Map.of("succeeded", false, "detail", "lost: " + loss.lossCause()));
        } else if (outcome != null && !(ended instanceof LockLostException)) {
            fields.put("outcome", outcome);
        }
        if (toLeaseId != 0) {
            return lease.trackRelease(session.cleanup.handOver(fields, toLeaseId, lease.cluster, lease::mayExist));
        }
        return lease.trackRelease(session.cleanup.release(fields, lease.cluster, lease::mayExist));
    }

    /** Ends the hold at a time limit that the server does not know, and returns the delivery that frees the lock or starts its lock-delay. */
    CompletableFuture<?> expire() {
        var loss = new LockLostException(subject, LockLostException.OVERDUE, "", "");
        expiredByCaller = true;
        if (!hasLockDelay()) {
            end(loss);
            return sendRelease(0);
        }
        giveUp(loss);
        return lease.implicit ? lease.revoke() : CompletableFuture.completedFuture(true);
    }

    void end(DistlockException why) {
        if (ended != null) {
            return;
        }
        ended = why;
        alarm.clear();
        lease.holdEnded(this, why);
        report(why);
    }

    /** Notifies the holder that it must stop. Only the first call has an effect. */
    void report(DistlockException why) {
        if (reported != null) {
            return;
        }
        reported = why;
        if (reporter != null) {
            reporter.stop(why);
        }
        if (!(why instanceof LockLostException loss)) {
            lost.fire(future -> future.cancel(false));
            return;
        }
        if (interrupt != null) {
            interrupt.trigger();
        }
        lost.fire(future -> future.complete(loss.copy()));
    }

    private long ownDeadline() {
        return Math.min(unvouchedDeadline, Math.min(recallDeadline, limit.deadline));
    }

    /** A recall or limit shortens an implicit lease's TTL, so the cause comes from a comparison with a full TTL. */
    private LockLostException lossAtDeadline() {
        long unreachable = Math.min(unvouchedDeadline, LeaseClock.deadline(lease.report.sent(), lease.ttl));
        if (limit.deadline <= Math.min(recallDeadline, unreachable)) {
            return new LockLostException(subject, LockLostException.OVERDUE, "", "");
        }
        if (recall != null && recallDeadline <= unreachable) {
            return new LockLostException(subject, LockLostException.RECALLED, recall.by(), recall.reason());
        }
        return new LockLostException(subject, LockLostException.UNREACHABLE, "", lease.renewalError);
    }

    private LockLostException lossByClose() {
        return new LockLostException(subject, LockLostException.CLOSED, "", "its lease was closed");
    }

    private void announceRecall() {
        Recall current = recall;
        if (current != null) {
            recalled.fire(future -> future.complete(current));
        }
    }

    /** Warns of the maximum hold time, and ends the hold at its own deadline. */
    private void schedule() {
        if (inUse() && session.now() >= limit.warningTime()) {
            limit.warned = true;
            long millis = TimeUnit.NANOSECONDS.toMillis(Math.max(limit.deadline - session.now(), 0));
            session.warn(names, subject + " will be lost in " + millis + " ms, at its maximum hold time");
        }
        if (refresh() > 0) {
            alarm.set(Math.min(ownDeadline(), limit.warningTime()));
        }
    }

    /** An explicit lease's renewals could keep the hold forever, so it is released once the work has stopped and the lock-delay is over. */
    private void giveUp(LockLostException why) {
        end(why);
        if (lease.ended == null) {
            lease.givenUp.add(this);
            new Alarm(session, this::releaseGivenUp).set(session.now() + lease.ttl / 3 + lockDelay);
        }
    }

    @SuppressWarnings("FutureReturnValueIgnored")
    private void releaseGivenUp() {
        lease.givenUp.remove(this);
        sendRelease(0);
    }
}
