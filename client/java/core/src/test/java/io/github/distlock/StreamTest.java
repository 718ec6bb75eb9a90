package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.distlock.FakeSocketServer.Operation;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Tests the stream against scripted messages. The tests advance the lease clock, so no regular renewal is ever due. */
class StreamTest {
    private static final Duration HOUR = Duration.ofHours(1);
    private static final String GRANT = "{'hold': {'token': 7, 'leaseId': 3, 'locks': [{'name': 'a'}]}}";

    private final FakeSocketServer server = new FakeSocketServer();
    private final AtomicLong time = new AtomicLong();
    /** What each reading adds to the clock, which keeps events in order. */
    private final AtomicLong step = new AtomicLong(1);
    private final LeaseClock clock = new LeaseClock(() -> time.addAndGet(step.get()), () -> 0, () -> 0);
    private final List<Distlock> clients = new ArrayList<>();

    StreamTest() throws IOException {}

    @AfterEach
    void closeAll() throws IOException {
        step.set(HOUR.toNanos()); // ends all retries
        server.close();
        clients.forEach(Distlock::close);
    }

    @Test
    void pushedLossEndsTheHold() throws Exception {
        for (int token : List.of(7, 0)) {
            var waiter = acquire(connect(builder()));
            Operation request = server.next("acquire");
            request.answer(GRANT);
            Hold hold = waiter.result();
            request.connection().send("{'losses': [{'leaseId': 3, 'token': " + token + ", 'cause': 'revoked', 'by': 'ann'}]}");
            assertEquals("ann", hold.lost().get().by());
        }
    }

    @Test
    void pushedRecallIsFetchedByARenewal() throws Exception {
        var waiter = acquire(connect(builder()));
        Operation request = server.next("acquire");
        request.answer(GRANT);
        Hold hold = waiter.result();
        request.connection().send("{'recalls': [{'leaseId': 3, 'token': 7}]}");
        server.next("keepAlive").answer("{'results': [{'leaseId': 3, 'ttl': '1h', 'recalls': [{'token': 7, 'remaining': '1h', 'by': 'ann'}]}]}");
        assertEquals("ann", hold.recalled().get().by());
    }

    @Test
    void grantThatALossHasOvertakenIsNotUsed() throws Exception {
        var waiter = acquire(connect(builder()));
        Operation request = server.next("acquire");
        request.connection().send("{'losses': [{'leaseId': 3, 'token': 7, 'cause': 'force-released'}]}");
        request.answer(GRANT);
        server.next("keepAlive").answer("{'results': [{'leaseId': 3, 'problem': {'cause': 'force-released'}}]}");
        server.next("acquire").answer(GRANT.replace("7", "8").replace("3", "4"));
        assertEquals(8, waiter.result().token());
    }

    @Test
    void leaseMovesToANewStreamThatNamesTheCluster() throws Exception {
        var waiter = acquire(connect(builder()));
        Operation request = server.next("acquire");
        request.connection().send("{'clusterId': 'c1'}");
        request.answer(GRANT);
        waiter.result();
        pass(Duration.ofSeconds(2));
        request.connection().socket.close();
        Operation renewal = null;
        while (renewal == null) {
            pass(Duration.ofMillis(1)); // too slowly for a regular renewal
            Thread.sleep(5);
            renewal = server.operations.poll();
        }
        assertEquals(List.of(3), renewal.body().integers("leaseIds"));
        assertEquals("c1", renewal.connection().headers.get("distlock-cluster"));
    }

    @Test
    void newTokenGetsANewStream(@TempDir Path dir) throws Exception {
        Path file = Files.setPosixFilePermissions(Files.writeString(dir.resolve("token"), "old"), PosixFilePermissions.fromString("rw-------"));
        acquire(connect(builder().tokenFile(file)));
        Operation first = server.next("acquire");
        Files.writeString(file, "new");
        Operation second = server.next("acquire");
        assertNotSame(first.connection(), second.connection());
        assertEquals("Bearer new", second.connection().headers.get("authorization"));
        assertEquals(first.body().text("requestId"), second.body().text("requestId"));
    }

    @Test
    void interruptedWaitIsCanceledAndAbandoned() throws Exception {
        var waiter = acquire(connect(builder()));
        Operation request = server.next("acquire");
        waiter.interrupt().failure();
        assertEquals(request.id(), server.next("cancel").body().number("id"));
        assertEquals(request.body().text("requestId"), server.next("abandon").body().text("requestId"));
    }

    @Test
    void waitsAreRationedWithoutALeaderAndThenMoveToTheStream() throws Exception {
        server.leaderless = true;
        Distlock client = connect(builder());
        int waiters = 3 * Route.MAX_CONNECTIONS;
        for (int i = 0; i < waiters; i++) {
            acquire(client);
        }
        for (int i = 0; i < Route.MAX_CONNECTIONS; i++) {
            server.requests.take();
        }
        server.leaderless = false;
        pass(Duration.ofSeconds(1));
        Set<String> moved = new HashSet<>();
        while (moved.size() < waiters) {
            moved.add(server.next("acquire").body().text("requestId"));
        }
        assertEquals(List.of(), List.copyOf(server.requests));
    }

    @Test
    void memberThatNeverRelaysGetsEveryWaitAsARequest() throws Exception {
        server.leaderless = true;
        Distlock client = connect(builder());
        for (int i = 0; i <= Route.MAX_CONNECTIONS; i++) {
            acquire(client);
        }
        server.requests.take();
        pass(Duration.ofNanos(Fallback.RATIONING));
        for (int i = 0; i < Route.MAX_CONNECTIONS; i++) {
            server.requests.take();
        }
    }

    @Test
    void acquisitionsShareTheRequestForTheFeatureLevel() throws Exception {
        Distlock client = connect(builder());
        for (int i = 0; i < 20; i++) {
            new Background<>(() -> client.acquire("a", LockOptions.defaults().holdAtMost(HOUR))).awaitParked();
        }
        server.requests.take();
        acquire(client);
        server.next("acquire");
        assertEquals(List.of(), List.copyOf(server.requests));
    }

    @Test
    void silentStreamIsReplacedAndItsRenewalRepeated() throws Exception {
        var waiter = acquire(connect(builder()));
        Operation request = server.next("acquire");
        request.answer(GRANT);
        waiter.result();
        step.set(Duration.ofMillis(1).toNanos()); // a renewal is delayed slightly while another is pending
        request.connection().silent = true;
        request.connection().send("{'recalls': [{'leaseId': 3, 'token': 7}]}");
        assertSame(request.connection(), server.next("keepAlive").connection());
        assertNotSame(request.connection(), server.next("keepAlive").connection());
    }

    @Test
    void oversizedOperationIsARequest() throws Exception {
        Distlock client = connect(builder());
        new Background<>(() -> client.acquire("a", LockOptions.defaults().metadata(Map.of("a", "é".repeat(MultiplexStream.MAX_OPERATION / 2)))));
        assertTrue(server.requests.take().startsWith("POST /v1/locks/acquire"));
    }

    @Test
    void loneSurrogateDoesNotEndTheStream() throws Exception {
        acquire(connect(builder().owner("a\ud800")));
        assertEquals(1, server.next("acquire").body().number("attempt"));
    }

    @Test
    void unaryClientOpensNoStream() throws Exception {
        acquire(connect(builder().unary(true)));
        assertTrue(server.requests.take().startsWith("POST /v1/locks/acquire"));
        assertTrue(server.operations.isEmpty());
    }

    @Test
    void closeReleasesOnTheStreamAndThenClosesIt() throws Exception {
        Distlock client = connect(builder());
        var waiter = acquire(client);
        server.next("acquire").answer(GRANT);
        Hold hold = waiter.result();
        new Thread(client::close).start();
        Operation release = server.next("release");
        assertFalse(hold.isHeld());
        release.answer("{}");
        while (!release.connection().socket.isClosed()) {
            Thread.sleep(5);
        }
    }

    private void pass(Duration duration) {
        time.addAndGet(duration.toNanos());
    }

    private Distlock.Builder builder() {
        return Distlock.builder(server.url()).clock(clock);
    }

    private Distlock connect(Distlock.Builder builder) {
        Distlock client = builder.build();
        clients.add(client);
        return client;
    }

    private static Background<Hold> acquire(Distlock client) {
        return new Background<>(() -> client.acquire("a", LockOptions.defaults().ttl(HOUR)));
    }
}
