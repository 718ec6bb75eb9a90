package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.distlock.testing.Await;
import io.github.distlock.testing.HttpProxy;
import io.github.distlock.testing.TestServer;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** These tests skip the intervals by advancing the lease clock. client/conformance has the rules that all clients share. */
class ProgressTest {
    private static final LockOptions LONG = LockOptions.defaults().ttl(Duration.ofHours(1));

    @AutoClose
    private static final TestServer SERVER = new TestServer();

    private final Suspension suspension = new Suspension();
    @AutoClose
    private final HttpProxy proxy = new HttpProxy(SERVER);
    @AutoClose
    private final Distlock client = Distlock.builder(proxy.url()).clock(suspension.clock).timeout(Duration.ofMinutes(1)).build();

    ProgressTest() throws IOException {}

    @Test
    void refusedReportIsCutAndRepeated() throws Exception {
        Hold hold = client.acquire("repeated", LONG);
        assertNull(holder("repeated").changedAt());
        proxy.script("set-metadata", HttpProxy.refuse(8, "RESOURCE_EXHAUSTED"));
        hold.setProgress("\ud800" + "\u00e9".repeat(200));
        skipUntil("the report arrives", () -> holder("repeated").metadata().containsKey("progress"));
        assertEquals(Map.of("progress", "?" + "\u00e9".repeat(127)), holder("repeated").metadata());
        assertEquals(2, proxy.bodies("set-metadata").size());
    }

    @Test
    void reportIsRepeatedAfterARejectedToken() throws Exception {
        Hold hold = client.acquire("rejected", LONG);
        proxy.script("set-metadata", HttpProxy.refuse(16, "TOKEN_EXPIRED"));
        hold.setProgress("1");
        skipUntil("the report arrives", () -> holder("rejected").metadata().containsKey("progress"));
    }

    @Test
    void moreHoldsThanSendersAllReport() throws Exception {
        List<Hold> holds = new ArrayList<>();
        for (int i = 0; i < 50; i++) {
            holds.add(client.acquire("many/" + i, LONG));
        }
        holds.forEach(hold -> hold.setProgress(null));
        skipUntil("every hold has reported", () -> proxy.bodies("set-metadata").size() >= holds.size());
    }

    @Test
    void unansweredReportDoesNotDelayShutdown() throws Exception {
        var answer = new CountDownLatch(1);
        HttpProxy.Fault hang = forward -> {
            answer.await();
            return HttpProxy.BAD_GATEWAY;
        };
        Hold hold = client.acquire("unanswered", LONG);
        proxy.script("set-metadata", hang, hang, hang, hang);
        hold.setProgress("1");
        skipUntil("the report is sent", () -> !proxy.bodies("set-metadata").isEmpty());
        hold.close();
        long began = System.nanoTime();
        client.shutdown();
        Duration took = Duration.ofNanos(System.nanoTime() - began);
        answer.countDown();
        assertTrue(took.compareTo(Cleanup.CLOSE_TIMEOUT) < 0, "shutdown took " + took + ", so it waited for the report");
        hold.setProgress("closed");
    }

    @Test
    void reportIsDroppedWhenThereIsNoRoom() {
        Map<String, String> reported = Map.of("progress", "1");
        Map<String, String> large = Map.of("value", "x".repeat(4085));
        assertEquals(large, Metadata.withReport(large, "1"));
        assertEquals(large, Metadata.with(reported, "value", "x".repeat(4085)));
        assertEquals(large, Metadata.replacing(reported, large));
        assertEquals(reported, Metadata.replacing(reported, Map.of()));
    }

    @Test
    void partyHasTheTimeOfTheLastChange() throws Exception {
        Instant before = Instant.now().minusSeconds(60);
        client.acquire("changed", LONG).setValue("v");
        Instant changedAt = holder("changed").changedAt();
        assertTrue(changedAt != null && changedAt.isAfter(before), "changedAt is " + changedAt + ", want about now");
    }

    private Party holder(String name) throws InterruptedException {
        return client.get(name).holders().getFirst();
    }

    private void skipUntil(String expected, Await.Condition<InterruptedException> condition) throws InterruptedException {
        Await.until(expected, () -> {
            if (condition.holds()) {
                return true;
            }
            suspension.add(Duration.ofSeconds(1));
            Thread.sleep(100);
            return false;
        });
    }
}
