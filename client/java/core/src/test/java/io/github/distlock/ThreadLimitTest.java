package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;

import io.github.distlock.testing.TestServer;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** Tests that work is stopped while the JVM cannot start a thread. */
class ThreadLimitTest {
    private static final Duration HOUR = Duration.ofHours(1);
    private static final LockOptions OPTIONS = LockOptions.defaults().ttl(HOUR);
    private static final String LOCK = "g/items/a";

    private final CompletableFuture<Hold> started = new CompletableFuture<>();
    private final CompletableFuture<Void> interrupted = new CompletableFuture<>();
    private final CompletableFuture<Void> testEnded = new CompletableFuture<>();
    private final Suspension suspension = new Suspension();
    @AutoClose
    private final TestServer server = new TestServer();
    private final Distlock client = Distlock.builder(server.url()).clock(suspension.clock).build();

    @AfterEach
    void close() {
        testEnded.complete(null);
        client.close();
    }

    @ParameterizedTest
    @CsvSource({"acquire,break", "acquire,expire", "elect,break", "elect,recall", "divide,break", "divide,expire", "divide,recall"})
    void workIsInterruptedEvenIfACallbackBlocks(String call, String event) throws Exception {
        start(call);
        Holder holder = client.holders(LOCK).get(0);
        Hold blocker = client.acquire("blocker", OPTIONS);
        var blocked = new CompletableFuture<Void>();
        blocker.lost().thenRun(() -> {
            blocked.complete(null);
            testEnded.join();
        });
        try (var limit = new ThreadLimit(client)) {
            server.breakLock("blocker");
            blocked.get();
            switch (event) {
                case "break" -> server.breakLock(LOCK);
                case "recall" -> client.recall(holder, HOUR, "");
                default -> suspension.add(HOUR);
            }
            interrupted.get();
        }
    }

    @Test
    void workerLeavesItsGroup() throws Exception {
        Background<?> worker = start("divide");
        try (var limit = new ThreadLimit(client)) {
            assertInstanceOf(InterruptedException.class, worker.interrupt().failure());
        }
        assertEquals(0, client.get(LOCK).holderCount());
    }

    private Background<?> start(String call) throws Exception {
        var caller = new Background<>(() -> {
            switch (call) {
                case "acquire" -> work(client.acquire(LOCK, OPTIONS.interruptOnLoss(true)));
                case "elect" -> client.elect(LOCK, OPTIONS, this::work);
                default -> client.divide("g", Items.fixed("a"), (item, hold) -> work(hold), DivideOptions.defaults().ttl(HOUR).settle(Duration.ZERO));
            }
            return null;
        });
        started.get();
        return caller;
    }

    private void work(Hold hold) throws InterruptedException {
        started.complete(hold);
        try {
            new CountDownLatch(1).await();
        } finally {
            interrupted.complete(null);
        }
    }
}
