package io.github.distlock;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;

/** The state that one client's parts share. Its monitor guards all of the client's leases, holds and acquisitions. */
final class Session implements Servers.Listener {
    /** How long closing waits for threads, which a callback or a silent server may keep busy. */
    private static final Duration EXIT_TIMEOUT = Duration.ofSeconds(1);

    final String owner;
    /** How long a call that does not wait for a lock tries to reach a server. */
    final long timeout;
    final Servers servers;
    final Renewer renewer;
    final Cleanup cleanup;
    final Pushes pushes;
    final Alarms alarms = new Alarms(this);
    final ReportQueue reports = new ReportQueue(this);
    /** The leases that are being renewed. */
    final Set<LeaseState> leases = new HashSet<>();

    private final LeaseClock clock;
    private final Consumer<Warning> onWarning;
    private final Set<Call> calls = new HashSet<>();
    /** Completes when a closed client has no calls or leases left. */
    private final CompletableFuture<Boolean> idle = new CompletableFuture<>();
    private final CompletableFuture<Boolean> disconnected = new CompletableFuture<>();
    /** Set on the threads that elect and divide wait for. The client cannot become idle while one of them runs. */
    private final ThreadLocal<Boolean> isWorkThread = ThreadLocal.withInitial(() -> false);
    /** Completes when the last effective close or shutdown has stopped waiting for releases. */
    private CompletableFuture<Boolean> closeWait = CompletableFuture.completedFuture(true);
    private boolean closed;
    private boolean leasesClosed;

    Session(List<Endpoint> endpoints, boolean usesStreams, String owner, long timeout, LeaseClock clock, Consumer<Warning> onWarning) {
        this.owner = owner;
        this.timeout = timeout;
        this.clock = clock;
        this.onWarning = onWarning;
        servers = new Servers(endpoints, usesStreams, clock, this);
        cleanup = new Cleanup(servers, clock);
        renewer = new Renewer(this);
        pushes = new Pushes(this);
    }

    long now() {
        return clock.now();
    }

    void warn(List<String> names, String message) {
        Threads.execute(() -> onWarning.accept(new Warning(names, message)));
    }

    /** Like warn, but gives the listener a moment to return, because the JVM may exit next. The caller must not hold the monitor. */
    void warnAndWait(List<String> names, String message) {
        var returned = new CompletableFuture<Boolean>();
        Threads.execute(() -> {
            try {
                onWarning.accept(new Warning(names, message));
            } finally {
                returned.complete(true);
            }
        });
        cleanup.await(returned, EXIT_TIMEOUT);
    }

    /** Records that elect or divide waits for the current thread, which must exit after its work. */
    void markWorkThread() {
        isWorkThread.set(true);
    }

    synchronized void checkOpen() {
        if (closed) {
            throw closedError();
        }
    }

    synchronized boolean isClosed() {
        return closed;
    }

    synchronized void register(Call call) {
        if (call.hold == null || !call.hold.inUse()) {
            checkOpen();
        }
        calls.add(call);
    }

    synchronized void unregister(Call call) {
        calls.remove(call);
        signalIfIdle();
    }

    synchronized void leaseEnded(LeaseState lease) {
        leases.remove(lease);
        pushes.remove(lease);
        signalIfIdle();
    }

    /** Cancels the calls and deposes the leaders. All holds continue until they are released. */
    void shutdown() {
        stopAndWait(() -> !closed, this::stopAccepting);
    }

    /** Like shutdown, but frees the locks that do not outlive it. Their holders see a loss, because their work is no longer protected. */
    void close() {
        stopAndWait(() -> !leasesClosed, () -> {
            leasesClosed = true;
            stopAccepting();
            List.copyOf(leases).forEach(lease -> lease.close(closedLoss(lease.subject())));
            calls.stream().filter(call -> call.hold != null && !call.hold.inUse()).forEach(call -> call.abort(closedError()));
        });
    }

    static LockLostException closedLoss(String subject) {
        return new LockLostException(subject, LockLostException.CLOSED, "", "the client was closed");
    }

    /** Takes a step of closing unless another call has, and waits for the releases either way, because the JVM may exit next. */
    private void stopAndWait(BooleanSupplier isNeeded, Runnable stop) {
        boolean isFirst;
        CompletableFuture<Boolean> waited;
        synchronized (this) {
            isFirst = isNeeded.getAsBoolean();
            if (isFirst) {
                stop.run();
                closeWait = new CompletableFuture<>();
            }
            waited = closeWait;
        }
        if (isFirst) {
            awaitReleases(waited);
        } else if (isWorkThread.get()) { // the first call is waiting for this thread
            cleanup.awaitAll(cleanup.pending());
        } else {
            waited.join();
        }
    }

    private void stopAccepting() {
        closed = true;
        calls.stream().filter(call -> call.hold == null).forEach(call -> call.abort(closedError()));
        for (LeaseState lease : leases) {
            lease.holds.stream().filter(hold -> hold.onClose == OnClose.DEPOSE).forEach(hold -> hold.report(closedLoss(hold.subject)));
        }
        signalIfIdle();
    }

    private void signalIfIdle() {
        if (closed && calls.isEmpty() && leases.isEmpty() && !idle.isDone()) {
            idle.complete(true);
            Threads.execute(this::disconnect);
        }
    }

    /** Keeps the streams for the last releases, because a proxy may pass on nothing else. The monitor delays this until they have started. */
    @SuppressWarnings("FutureReturnValueIgnored")
    private synchronized void disconnect() {
        Cleanup.allOf(cleanup.pending()).whenComplete((result, failure) -> Threads.execute(() -> {
            servers.close();
            disconnected.complete(true);
        }));
    }

    /** Gives aborted acquisitions and stopping work a moment to free their locks, because the JVM may exit next. */
    private void awaitReleases(CompletableFuture<Boolean> waited) {
        List<CompletableFuture<?>> deliveries;
        try {
            cleanup.await(idle, Cleanup.CLOSE_TIMEOUT);
            synchronized (this) { // a hold ends and starts its release under the monitor
                deliveries = cleanup.pending();
            }
            cleanup.awaitAll(deliveries);
        } finally {
            waited.complete(true); // before the wait for the threads, one of which may be in a second close
        }
        if (idle.isDone() && Cleanup.allOf(deliveries).isDone()) { // a servlet container reports any thread that is left as a leak
            cleanup.await(disconnected, EXIT_TIMEOUT);
            Threads.awaitExit(EXIT_TIMEOUT);
        }
    }

    /** Ends the old cluster's leases, because their IDs belong to other clients in the new one. */
    @Override
    public synchronized void clusterChanged() {
        for (LeaseState lease : List.copyOf(leases)) {
            if (!lease.cluster.equals(servers.cluster())) {
                lease.end(Servers.otherCluster());
            }
        }
    }

    @Override
    public synchronized void serverLeft() {
        List.copyOf(leases).forEach(LeaseState::refresh);
    }

    @Override
    public synchronized void streamOpened() {
        pushes.streamOpened();
    }

    @Override
    public void noStream(String message) {
        warn(List.of(), message);
    }

    @Override
    public synchronized void streamEnded() {
        pushes.streamEnded();
    }

    @Override
    public synchronized void pushed(Servers.Cluster cluster, List<Json> losses, List<Json> recalls) {
        if (cluster.equals(servers.cluster())) {
            losses.forEach(pushes::applyLoss);
            recalls.forEach(pushes::applyRecall);
        }
    }

    private static DistlockException closedError() {
        return new DistlockException("CLOSED", "the client is closed");
    }
}
