package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.distlock.testing.HttpProxy;
import io.github.distlock.testing.LogCapture;
import io.github.distlock.testing.TestServer;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.function.Consumer;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Tests that closing a client or lease frees no lock under running work. */
class ClosingTest {
    private interface Opener {
        AutoCloseable open(Distlock client) throws InterruptedException;
    }

    private static final Duration HOUR = Duration.ofHours(1);
    private static final LockOptions OPTIONS = LockOptions.defaults().ttl(HOUR);
    private static final LockOptions KEPT = OPTIONS.keepOnClose(true);

    @AutoClose
    private static final TestServer SERVER = new TestServer();

    private final Suspension suspension = new Suspension();
    @AutoClose
    private final Distlock client = Distlock.builder(SERVER.url()).clock(suspension.clock).build();
    @AutoClose
    private final Distlock other = Distlock.builder(SERVER.url()).build();

    @Test
    void keptHoldsWorkAfterTheClientIsClosed() throws Exception {
        Lease lease = client.lease(HOUR);
        List<Hold> kept = List.of(client.acquire("kept/alone", KEPT), lease.acquire("kept/leased", KEPT));
        List<Hold> plain = List.of(client.acquire("plain/alone", OPTIONS), lease.acquire("plain/leased", OPTIONS));
        var closing = closeInBackground(Distlock::close);
        for (Hold hold : plain) {
            assertEquals("closed", hold.lost().get().lossCause());
            other.acquire(hold.names(), OPTIONS);
        }
        assertEquals("CLOSED", assertThrows(DistlockException.class, () -> lease.acquire("late")).reason());
        for (Hold hold : kept) {
            hold.setMetadata(Map.of("state", "stopping"));
            other.recall(other.holders(hold.names().get(0)).get(0), HOUR, "only a renewal reports this");
        }
        suspension.add(Duration.ofMinutes(1));
        for (Hold hold : kept) {
            hold.recalled().get();
            hold.close();
            other.acquire(hold.names(), OPTIONS);
        }
        closing.result();
    }

    @Test
    void shutdownKeepsEveryHoldUntilClose() throws Exception {
        Hold hold = client.acquire("shutdown", OPTIONS);
        var waiter = new Background<>(() -> client.acquire("shutdown", OPTIONS));
        var shutdown = closeInBackground(Distlock::shutdown);
        assertEquals("CLOSED", assertInstanceOf(DistlockException.class, waiter.failure()).reason());
        assertTrue(hold.isHeld());
        assertEquals(hold.token(), other.holders("shutdown").get(0).token());
        client.close();
        assertFalse(hold.isHeld());
        other.acquire("shutdown", OPTIONS);
        shutdown.result();
    }

    @Test
    void closedLeaseContinuesForItsKeptHold() throws Exception {
        Lease lease = client.lease(HOUR);
        Hold kept = lease.acquire("lease/kept", KEPT);
        Hold plain = lease.acquire("lease/plain", OPTIONS);
        lease.close();
        assertThrows(LockLostException.class, plain::close);
        other.acquire("lease/plain", OPTIONS);
        assertEquals("RELEASED", assertThrows(DistlockException.class, () -> lease.acquire("late")).reason());
        assertTrue(kept.isHeld());
        assertEquals(1, other.holders("lease/kept").size());
        kept.close();
        other.acquire("lease/kept", OPTIONS);
    }

    @ParameterizedTest
    @ValueSource(strings = {"lease", "client"})
    void closeReportsALossAndInterruptsOnlyOtherThreads(String closed) throws Exception {
        Lease lease = client.lease(HOUR);
        LockOptions interrupting = OPTIONS.interruptOnLoss(true);
        Hold own = lease.acquire("running/own", interrupting);
        var acquired = new CompletableFuture<Hold>();
        var work = new Background<>(() -> {
            try (Hold hold = lease.acquire("running/other", interrupting)) {
                acquired.complete(hold);
                return assertThrows(InterruptedException.class, () -> new CountDownLatch(1).await());
            }
        });
        var lost = acquired.get().lost();
        (closed.equals("lease") ? lease : client).close();
        assertEquals("closed", lost.get().lossCause());
        assertInstanceOf(LockLostException.class, work.failure());
        assertThrows(LockLostException.class, own::close);
        assertFalse(Thread.interrupted(), "the closing thread was interrupted");
        other.acquire(List.of("running/own", "running/other"), OPTIONS).close();
    }

    @Test
    void closeStopsTheLeaderBeforeItFreesTheLock() throws Exception {
        assertLeaderStopsFirst("leader/close", Distlock::close);
    }

    @Test
    void shutdownStopsTheLeaderBeforeItFreesTheLock() throws Exception {
        assertLeaderStopsFirst("leader/shutdown", Distlock::shutdown);
    }

    @Test
    void failureOfAnInterruptedLeaderIsLogged() throws Exception {
        Thread caller = Thread.currentThread();
        try (var log = new LogCapture()) {
            assertThrows(InterruptedException.class, () -> client.elect("failing", OPTIONS, hold -> {
                caller.interrupt();
                assertThrows(InterruptedException.class, () -> new CountDownLatch(1).await());
                throw new IOException();
            }));
            assertInstanceOf(IOException.class, log.await("\"failing\"").getThrown());
        }
    }

    @Test
    void refusedReleaseIsLogged() throws Exception {
        try (var log = new LogCapture(); var proxy = new HttpProxy(SERVER); var node = Distlock.builder(proxy.url()).build()) {
            proxy.script("release", HttpProxy.refuse(7, "PERMISSION_DENIED"));
            node.acquire("refused", OPTIONS).close();
            log.await("the release of lock \"refused\"");
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"TOKEN_EXPIRED", "TOKEN_UNKNOWN", "TOKEN_INVALID", "CERTIFICATE_UNNAMED", "NOT_OWNER"})
    void releaseOutlastsRejectedCredentials(String reason) throws Exception {
        try (var proxy = new HttpProxy(SERVER); var node = Distlock.builder(proxy.url()).build()) {
            Lease lease = node.lease(HOUR);
            Hold hold = lease.acquire("rejected/released");
            lease.acquire("rejected/abandoned");
            var retried = new CountDownLatch(1);
            var mayArrive = new CountDownLatch(1);
            proxy.script("release", HttpProxy.refuse(16, reason), forward -> {
                retried.countDown();
                mayArrive.await();
                return forward.call();
            });
            var release = new Background<>(() -> {
                hold.release(HOUR);
                return null;
            });
            retried.await();
            assertEquals(reason, node.session.cleanup.await(new CompletableFuture<>(), Duration.ZERO).reason(), "a timeout must report the rejection");
            mayArrive.countDown();
            release.result();
            assertEquals(List.of(), other.holders("rejected/released"));

            proxy.script("abandon", HttpProxy.refuse(16, reason));
            lease.close();
            other.acquire("rejected/abandoned", OPTIONS).close();
        }
    }

    @Test
    void secondCloseWaitsForTheRelease() throws Exception {
        assertSecondCloseWaits("release", node -> node.acquire("twice", OPTIONS));
        assertSecondCloseWaits("revoke", node -> {
            Lease lease = node.lease(HOUR);
            lease.acquire("twice");
            return lease;
        });
        assertSecondCloseWaits("release", node -> {
            node.acquire("twice", OPTIONS);
            return node;
        });
    }

    @Test
    void onlyTheFirstReleaseReportsATimeout() throws Exception {
        try (var proxy = new HttpProxy(SERVER); var node = Distlock.builder(proxy.url()).build()) {
            Hold hold = node.acquire("timeout", OPTIONS);
            var mayArrive = new CountDownLatch(1);
            proxy.script("release", forward -> {
                mayArrive.await();
                return forward.call();
            });
            assertThrows(UnavailableException.class, () -> hold.release(Duration.ZERO));
            hold.release(Duration.ZERO);
            mayArrive.countDown();
        }
    }

    @Test
    void leaderThatReleasesAfterAShutdownSeesItsLoss() throws Exception {
        var leading = new CountDownLatch(1);
        var thrown = new CompletableFuture<LockLostException>();
        new Background<>(() -> {
            client.elect("leader/releases", OPTIONS, hold -> {
                leading.countDown();
                assertThrows(InterruptedException.class, () -> new CountDownLatch(1).await());
                try {
                    hold.close();
                    thrown.complete(null);
                } catch (LockLostException e) {
                    thrown.complete(e);
                }
            });
            return null;
        });
        leading.await();
        client.shutdown();
        assertInstanceOf(LockLostException.class, thrown.get());
        assertEquals(List.of(), other.holders("leader/releases"));
    }

    @Test
    void secondShutdownWaitsForTheLeader() throws Exception {
        var leading = new CountDownLatch(1);
        var interrupted = new CountDownLatch(1);
        var mayReturn = new CountDownLatch(1);
        new Background<>(() -> {
            client.elect("leader/twice", OPTIONS, hold -> {
                leading.countDown();
                assertThrows(InterruptedException.class, () -> new CountDownLatch(1).await());
                interrupted.countDown();
                mayReturn.await();
            });
            return null;
        });
        leading.await();
        var first = closeInBackground(Distlock::shutdown);
        interrupted.await();
        var second = closeInBackground(Distlock::shutdown);
        second.awaitParked();
        mayReturn.countDown();
        second.result();
        assertEquals(List.of(), other.holders("leader/twice"));
        first.result();
    }

    @Test
    void workThatClosesAgainDoesNotDelayItsRelease() throws Exception {
        var working = new CountDownLatch(2);
        Leader work = hold -> {
            working.countDown();
            assertThrows(InterruptedException.class, () -> new CountDownLatch(1).await());
            client.close();
        };
        new Background<>(() -> {
            client.elect("again/leader", OPTIONS, work);
            return null;
        });
        new Background<>(() -> {
            client.divide("again", Items.fixed("a"), (item, hold) -> work.lead(hold), DivideOptions.defaults().settle(Duration.ZERO));
            return null;
        });
        working.await();
        client.close();
        assertEquals(List.of(), other.list("again/").locks());
    }

    /** Holds back the request that frees the lock "twice", and closes its owner again on an interrupted thread. */
    private void assertSecondCloseWaits(String operation, Opener opener) throws Exception {
        try (var proxy = new HttpProxy(SERVER); var node = Distlock.builder(proxy.url()).build()) {
            AutoCloseable owner = opener.open(node);
            var sent = new CountDownLatch(1);
            var mayArrive = new CountDownLatch(1);
            proxy.script(operation, forward -> {
                sent.countDown();
                mayArrive.await();
                return forward.call();
            });
            Callable<Boolean> close = () -> {
                Thread.currentThread().interrupt();
                owner.close();
                return Thread.interrupted();
            };
            var first = new Background<>(close);
            sent.await();
            var second = new Background<>(close);
            second.awaitParked();
            mayArrive.countDown();
            assertTrue(second.result(), "the interrupt must stay pending");
            assertEquals(List.of(), other.holders("twice"));
            first.result();
        }
    }

    private void assertLeaderStopsFirst(String name, Consumer<Distlock> close) throws Exception {
        var leading = new CompletableFuture<Hold>();
        var interrupted = new CountDownLatch(1);
        var mayReturn = new CountDownLatch(1);
        var election = new Background<>(() -> {
            client.elect(name, OPTIONS, hold -> {
                leading.complete(hold);
                assertThrows(InterruptedException.class, () -> new CountDownLatch(1).await());
                interrupted.countDown();
                mayReturn.await();
            });
            return null;
        });
        Hold hold = leading.get();
        var closing = closeInBackground(close);
        interrupted.await();
        assertFalse(hold.isHeld()); // a leader that polls must stop too
        assertFalse(other.tryAcquire(name, OPTIONS.maxWait(Duration.ofMillis(100))).isPresent());
        mayReturn.countDown();
        assertEquals("CLOSED", assertInstanceOf(DistlockException.class, election.failure()).reason());
        other.acquire(name, OPTIONS);
        closing.result();
    }

    private Background<Void> closeInBackground(Consumer<Distlock> close) {
        return new Background<>(() -> {
            close.accept(client);
            return null;
        });
    }
}
