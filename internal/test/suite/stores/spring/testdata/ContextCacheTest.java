package example;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.distlock.Distlock;
import io.github.distlock.Hold;
import io.github.distlock.LockOptions;
import io.github.distlock.junit.DistlockTest;
import io.github.distlock.shedlock.DistlockProvider;
import io.github.distlock.spring.DividedWork;
import io.github.distlock.testing.TestServer;
import java.time.Duration;
import org.junit.jupiter.api.ClassOrderer;
import org.junit.jupiter.api.Disabled;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestClassOrder;
import org.mockito.Mockito;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.test.context.TestConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.junit.jupiter.DisabledIf;

/** Runs beside the example's tests, with variables that name another server. The nested classes use several contexts in turn. */
@TestClassOrder(ClassOrderer.OrderAnnotation.class)
class ContextCacheTest {
    static Distlock first;
    static DividedWork firstRelay;

    @Test
    void taskRunsWithAMockedHold() {
        Hold hold = Mockito.mock(Hold.class);
        DistlockProvider.runWithHold(hold, () -> assertSame(hold, DistlockProvider.currentHold()));
    }

    @Nested
    @Order(1)
    @SpringBootTest
    class WithoutTheAnnotation {
        @Test
        void usesTheTestServer(@Autowired Distlock application, @Autowired DividedWork relay) throws Exception {
            first = application;
            firstRelay = relay;
            application.tryAcquire("first", LockOptions.defaults()).orElseThrow();
        }
    }

    @TestConfiguration
    static class OwnClient {
        @Bean(destroyMethod = "shutdown")
        Distlock client() {
            return Distlock.fromEnv();
        }
    }

    @Nested
    @Order(2)
    @SpringBootTest
    @DistlockTest
    @DirtiesContext
    @Import(OwnClient.class)
    class WithAClientFromVariables {
        @Test
        void sharesTheServer(@Autowired Distlock application) throws Exception {
            assertEquals(1, application.holders("first").size());
            assertFalse(firstRelay.isRunning());
        }
    }

    @Nested
    @Order(3)
    @SpringBootTest(properties = "skipped=method")
    class WithASkippedTest {
        @Test
        @Disabled
        void isSkipped() {}
    }

    @Nested
    @Order(4)
    @SpringBootTest(properties = "skipped=true")
    @DisabledIf(expression = "${skipped}", loadContext = true)
    class SkippedByItsContext {
        @Test
        void isSkipped() {}
    }

    @Nested
    @Order(5)
    @SpringBootTest
    @DistlockTest
    class WithTheCachedContext {
        @Test
        void stillWorks(@Autowired Distlock application, @Autowired DividedWork relay, Distlock client, TestServer server) throws Exception {
            assertSame(first, application);
            server.breakLock("first");
            assertTrue(relay.isRunning());
            await().atMost(Duration.ofMinutes(1)).until(() -> !client.holders("outbox/items/ada").isEmpty());
            assertEquals(1, client.list("outbox/workers/").locks().size(), "workers in the group");
        }
    }
}
