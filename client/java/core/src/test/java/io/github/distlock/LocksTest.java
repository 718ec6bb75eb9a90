package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.distlock.testing.TestServer;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** Tests the parts of the API that the conformance suite does not reach. */
class LocksTest {
    private static final LockOptions OPTIONS = LockOptions.defaults().ttl(Duration.ofHours(1));
    private static final Duration HOUR = Duration.ofHours(1);

    @AutoClose
    private static final TestServer SERVER = new TestServer();

    private final Endpoint raw = new Endpoint(SERVER.url(), new Credentials(null, null, null, null));
    private final Suspension suspension = new Suspension();
    @AutoClose
    private final Distlock client = Distlock.builder(SERVER.url()).owner("ann").clock(suspension.clock).onWarning(warning -> { }).build();
    @AutoClose
    private final Distlock other = Distlock.builder(SERVER.url()).owner("bob").build();

    @Test
    void severalLocksShareOneToken() throws Exception {
        String odd = "é/😀 +&\"\\";
        try (Hold hold = client.acquire(List.of(odd, "a"), OPTIONS.metadata(Map.of("k", odd)))) {
            assertEquals(List.of("a", odd), hold.names());
            assertEquals(List.of(new Holder(odd, hold.token(), "ann", Map.of("k", odd))), other.holders(odd));
            assertEquals("%C3%A9%2F%F0%9F%98%80%20%2B%26%22%5C", hold.pass(odd).headers().get("Distlock-Resource"));
            assertThrows(IllegalStateException.class, hold::pass);
            var refusal = assertThrows(NotAcquiredException.class, () -> other.acquire("a", OPTIONS.maxWait(Duration.ZERO)));
            assertTrue(refusal.getMessage().contains("ann"), refusal.getMessage());
        }
        assertTrue(other.tryAcquire("a", OPTIONS).isPresent());
    }

    @Test
    void sharedHoldsCarryTheOldestTokenAsFloor() throws Exception {
        try (Hold first = client.acquire("shared", OPTIONS.shared()); Hold second = other.acquire("shared", OPTIONS.shared())) {
            assertEquals(new Pass("shared", second.token(), first.token()), second.pass());
            assertEquals(Optional.empty(), other.tryAcquire("shared", OPTIONS));
        }
    }

    @Test
    void invalidArgumentsAreRejected() {
        assertThrows(IllegalArgumentException.class, () -> client.acquire("\ud800"));
        assertThrows(IllegalArgumentException.class, () -> OPTIONS.ttl(Duration.ofMillis(30)));
        assertThrows(IllegalArgumentException.class, () -> Distlock.builder("localhost:50051"));
        assertThrows(IllegalArgumentException.class, () -> Distlock.builder("http://localhost:99999"));
        assertEquals("INVALID_ARGUMENT", assertThrows(DistlockException.class, () -> client.acquire("a\n")).reason());
    }

    @Test
    void suspendLosesTheLockAndInterruptsItsThread() throws Exception {
        Hold hold = client.acquire("suspend", OPTIONS.interruptOnLoss(true));
        suspension.add(HOUR);
        assertThrows(InterruptedException.class, () -> new CountDownLatch(1).await());
        assertEquals("unreachable", hold.lost().get().lossCause());
        var loss = assertThrows(LockLostException.class, () -> {
            try (hold) {
                hold.check();
            }
        });
        assertInstanceOf(LockLostException.class, loss.getSuppressed()[0]);
        hold.close();
    }

    @Test
    void interruptedWaiterLeavesTheQueue() throws Exception {
        other.acquire("queue", OPTIONS);
        var waiter = new Background<>(() -> client.acquire("queue", OPTIONS));
        Background.awaitWaiters(raw, "queue", 1);
        assertInstanceOf(InterruptedException.class, waiter.interrupt().failure());
        Background.awaitWaiters(raw, "queue", 0);
    }

    @Test
    void interruptedThreadStillReleases() throws Exception {
        Hold hold = client.acquire("interrupted", OPTIONS);
        Thread.currentThread().interrupt();
        hold.release(HOUR);
        assertTrue(Thread.interrupted());
        assertEquals(List.of(), other.holders("interrupted"));
        assertThrows(CancellationException.class, hold.lost()::get);
    }

    @Test
    void closingTheClientLosesItsHolds() throws Exception {
        Hold hold = client.acquire("closed", OPTIONS);
        client.close();
        assertEquals("closed", hold.lost().get().lossCause());
        other.acquire("closed", OPTIONS);
        assertEquals("CLOSED", assertThrows(DistlockException.class, () -> client.acquire("closed")).reason());
    }

    @Test
    void recalledLeaderCampaignsAgain() throws Exception {
        List<Long> terms = new CopyOnWriteArrayList<>();
        client.elect("leader", OPTIONS, hold -> {
            terms.add(hold.token());
            if (terms.size() == 1) {
                other.recall(other.holders("leader").get(0), HOUR, "maintenance");
                suspension.add(Duration.ofMinutes(1)); // makes a renewal due
                new CountDownLatch(1).await();
            }
        });
        assertEquals(2, terms.size());
        assertFalse(other.recall(new Holder("leader", terms.get(0), "", Map.of()), HOUR, ""));
        other.acquire("leader", OPTIONS);
    }

    @Test
    void leadersOwnReleaseDoesNotHideItsFailure() {
        var failure = new IOException();
        assertEquals(failure, assertThrows(ExecutionException.class, () -> client.elect("releasing", OPTIONS, hold -> {
            hold.close();
            other.acquire("releasing", OPTIONS).close(); // fails if the release interrupts the leader
            throw failure;
        })).getCause());
    }

    @Test
    void electionEndsWithTheLeadersFailure() throws Exception {
        var failure = new IOException();
        assertEquals(failure, assertThrows(ExecutionException.class, () -> client.elect("failing", OPTIONS, hold -> {
            throw failure;
        })).getCause());
        other.acquire("failing", OPTIONS);
    }

    @Test
    void interruptedElectionStopsTheLeaderBeforeItResigns() throws Exception {
        Thread caller = Thread.currentThread();
        var heldWhileStopping = new AtomicBoolean();
        assertThrows(InterruptedException.class, () -> client.elect("stopping", OPTIONS, hold -> {
            caller.interrupt();
            assertThrows(InterruptedException.class, () -> new CountDownLatch(1).await());
            heldWhileStopping.set(!other.holders("stopping").isEmpty());
        }));
        assertTrue(heldWhileStopping.get());
        other.acquire("stopping", OPTIONS);
    }

    @Test
    void openClientDoesNotKeepTheJvmAlive() throws Exception {
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        Process process = new ProcessBuilder(java, "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"),
                Forgetful.class.getName(), SERVER.url()).redirectErrorStream(true).start();
        try {
            assertEquals(0, process.waitFor());
        } finally {
            process.destroyForcibly();
        }
        assertEquals(1, other.holders("forgotten").size());
    }

    /** Returns from main with a lock held, after using every kind of thread. */
    static final class Forgetful {
        public static void main(String[] args) throws InterruptedException {
            Distlock client = Distlock.builder(args[0]).build();
            client.acquire("forgotten").close();
            client.acquire("forgotten", LockOptions.defaults().ttl(Duration.ofHours(1)));
            boolean allDaemons = Thread.getAllStackTraces().keySet().stream().allMatch(t -> t.isDaemon() || t == Thread.currentThread());
            if (!allDaemons) { // an idle pool thread would only delay the exit
                System.exit(1);
            }
        }
    }
}
