package io.github.distlock.shedlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.distlock.Distlock;
import io.github.distlock.LockOptions;
import io.github.distlock.testing.Await;
import io.github.distlock.testing.HttpProxy;
import io.github.distlock.testing.TcpProxy;
import io.github.distlock.testing.TestServer;
import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** Runs ShedLock's own provider tests, and tests for a crashed node and for unused grants. */
class DistlockProviderTest extends AbstractExtensibleLockProviderIntegrationTest {
    private static final LockOptions SHORT_TTL = LockOptions.defaults().ttl(Duration.ofSeconds(2));

    @AutoClose
    private static final TestServer SERVER = new TestServer();

    @AutoClose
    private final Distlock client = Distlock.builder(SERVER.url()).build();

    @Override
    protected ExtensibleLockProvider getLockProvider() {
        return new DistlockProvider(client);
    }

    /** The timer's release may be in flight. */
    @Override
    protected void assertUnlocked(String name) {
        Await.until(name + " is released", () -> !isHeld(name));
    }

    @Override
    protected void assertLocked(String name) {
        assertTrue(isHeld(name));
    }

    @Test
    void crashedNodesLockEndsAfterItsTtl() throws Exception {
        crashWhileHolding(Duration.ZERO);
        assertTrue(getLockProvider().lock(lockConfig(LOCK_NAME1)).isPresent());
    }

    @Test
    void lockAtLeastForOutlivesACrash() throws Exception {
        crashWhileHolding(Duration.ofHours(1));
        assertFalse(getLockProvider().lock(lockConfig(LOCK_NAME1)).isPresent());
    }

    @Test
    void interruptDuringASlowResponseLeavesTheLockOpen() throws Exception {
        try (var proxy = new HttpProxy(SERVER); var node = Distlock.builder(proxy.url()).build()) {
            proxy.script("acquire", HttpProxy.interrupt(Thread.currentThread()));
            assertEquals(Optional.empty(), lockForAnHour(node));
            assertTrue(Thread.interrupted());
            awaitOpen();
        }
    }

    @Test
    void refusalAfterALostResponseLeavesTheLockOpen() throws Exception {
        try (var proxy = new HttpProxy(SERVER); var node = Distlock.builder(proxy.url()).build()) {
            proxy.script("acquire", HttpProxy.LOSE_RESPONSE, HttpProxy.refuse(10, "LOCK_HELD"));
            assertEquals(Optional.empty(), lockForAnHour(node));
            awaitOpen();
        }
    }

    @Test
    void errorAfterALostResponseLeavesTheLockOpen() throws Exception {
        try (var proxy = new HttpProxy(SERVER); var node = Distlock.builder(proxy.url()).build()) {
            proxy.script("acquire", HttpProxy.LOSE_RESPONSE, HttpProxy.refuse(13, "INTERNAL"));
            assertThrows(LockException.class, () -> lockForAnHour(node));
            awaitOpen();
        }
    }

    private Optional<SimpleLock> lockForAnHour(Distlock node) {
        return new DistlockProvider(node).lock(lockConfig(LOCK_NAME1, Duration.ofDays(1), Duration.ofHours(1)));
    }

    /** A lock that stays closed fails the test by its timeout. */
    private void awaitOpen() throws InterruptedException {
        client.acquire("shedlock/" + LOCK_NAME1).close();
    }

    private void crashWhileHolding(Duration atLeast) throws IOException {
        try (var route = new TcpProxy(SERVER); var node = Distlock.builder(route.url()).build()) {
            var provider = new DistlockProvider(node, "shedlock/", SHORT_TTL);
            var configuration = lockConfig(LOCK_NAME1, Duration.ofDays(1), atLeast);
            SimpleLock lock = CompletableFuture.supplyAsync(() -> provider.lock(configuration), task -> new Thread(task).start()).join().orElseThrow();
            route.partition();
            assertUnlocked(LOCK_NAME1);
            assertEquals(Optional.empty(), lock.extend(Duration.ofDays(1), Duration.ZERO));
        }
    }

    private boolean isHeld(String name) {
        try {
            return !client.holders("shedlock/" + name).isEmpty();
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }
}
