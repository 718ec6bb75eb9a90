package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.distlock.testing.LogCapture;
import io.github.distlock.testing.TestServer;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.function.Consumer;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/** Tests the client with the values, exceptions and interrupts that its callers bring along. */
class CallersTest {
    private static final Duration HOUR = Duration.ofHours(1);
    private static final LockOptions OPTIONS = LockOptions.defaults().ttl(HOUR);

    @AutoClose
    private static final TestServer SERVER = new TestServer();

    @AutoClose
    private final Distlock client = Distlock.builder(SERVER.url()).build();
    @AutoClose
    private final Distlock other = Distlock.builder(SERVER.url()).build();

    @Test
    void nullReasonMeansNone() throws Exception {
        Hold recalled = client.acquire("null/recall", OPTIONS);
        assertTrue(other.recall(other.holders("null/recall").get(0), HOUR, null));
        assertEquals("", recalled.recalled().get().reason());
        assertTrue(other.forceRelease("null/recall", recalled.token(), null));

        Hold replaced = client.acquire("null/replace", OPTIONS);
        replaced.recalled().thenRun(replaced::close);
        other.acquire("null/replace", OPTIONS.replace(HOUR, null));
        assertTrue(client.forceRelease("null/replace", null));
    }

    @Test
    void nullFunctionsAreRejectedBeforeAnyRequest() {
        DivideOptions options = DivideOptions.defaults();
        client.close(); // a call that got any further would fail with CLOSED
        assertThrows(NullPointerException.class, () -> client.elect("null", OPTIONS, null));
        assertThrows(NullPointerException.class, () -> client.divide("null", null, (item, hold) -> {}, options));
        assertThrows(NullPointerException.class, () -> client.divide("null", Items.fixed("a"), null, options));
        assertThrows(NullPointerException.class, () -> client.divide("null", Items.fixed("a"), (item, hold) -> {}, null));
    }

    @Test
    void nullListenerLogsTheWarnings() throws Exception {
        try (var log = new LogCapture(); var node = Distlock.builder(SERVER.url()).onWarning(null).build()) {
            node.session.warn(List.of(), "a warning");
            log.await("a warning");
        }
    }

    @Test
    void handOverAfterAPlainRecallReleases() throws Exception {
        Hold hold = client.acquire("plain", OPTIONS);
        other.recall(other.holders("plain").get(0), HOUR, "maintenance");
        assertThrows(IllegalArgumentException.class, () -> hold.handOver(-1, HOUR));
        hold.handOver(hold.recalled().get().toLeaseId(), HOUR);
        assertEquals(List.of(), other.holders("plain"));
    }

    @Test
    void leaseRefusesAnotherTtl() throws Exception {
        try (Lease lease = client.lease(HOUR)) {
            lease.acquire("ttl/default");
            lease.acquire("ttl/same", OPTIONS);
            LockOptions shorter = OPTIONS.ttl(Duration.ofSeconds(30)).shared();
            assertThrows(IllegalArgumentException.class, () -> lease.acquire("ttl/shorter", shorter));
            assertThrows(IllegalArgumentException.class, () -> lease.tryAcquire("ttl/shorter", shorter));
            assertEquals(List.of(), other.holders("ttl/shorter"));
        }
    }

    @Test
    void timeInTheWrongUnitIsRefused() {
        List<Consumer<Duration>> setters =
                List.of(OPTIONS::holdAtLeast, OPTIONS::lockDelay, time -> OPTIONS.replace(time, ""), DivideOptions.defaults()::settle);
        for (Consumer<Duration> setter : setters) {
            setter.accept(Duration.ZERO);
            setter.accept(Duration.ofMillis(1));
            assertThrows(IllegalArgumentException.class, () -> setter.accept(Duration.ofNanos(999_999)));
        }
    }

    @Test
    void interruptedThreadEndsNoHoldOfAnother() throws Exception {
        Hold hold = other.acquire("interrupted", OPTIONS);
        Holder holder = client.holders("interrupted").get(0);
        List<Executable> calls = List.of(() -> client.forceRelease("interrupted", ""), () -> client.forceRelease("interrupted", hold.token(), ""),
                () -> client.recall(holder, Duration.ZERO, ""), () -> client.acquire("interrupted", OPTIONS.replace(Duration.ZERO, "")));
        for (Executable call : calls) {
            Thread.currentThread().interrupt();
            assertThrows(InterruptedException.class, call);
        }
        assertEquals(List.of(holder), client.holders("interrupted"));
    }

    @Test
    void leadersExceptionIsNeverItsOwnLoss() throws Exception {
        List<Hold> terms = new CopyOnWriteArrayList<>();
        var failure = assertThrows(ExecutionException.class, () -> client.elect("terms", OPTIONS, hold -> {
            terms.add(hold);
            if (terms.size() == 1) {
                SERVER.breakLock("terms");
            }
            throw terms.get(0).lost().join();
        }));
        assertInstanceOf(LockLostException.class, failure.getCause());
        assertEquals(2, terms.size());
    }

    @Test
    void shortWaitForAHeldLockIsNoOutage() throws Exception {
        other.acquire("short", OPTIONS);
        assertThrows(NotAcquiredException.class, () -> client.acquire("short", OPTIONS.maxWait(Duration.ofNanos(1))));
        assertThrows(NotAcquiredException.class, () -> client.acquire("short", OPTIONS.maxWait(Duration.ofMillis(1))));
    }
}
