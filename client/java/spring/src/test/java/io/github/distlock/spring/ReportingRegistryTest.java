package io.github.distlock.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.distlock.Distlock;
import io.github.distlock.LockOptions;
import io.github.distlock.testing.HttpProxy;
import io.github.distlock.testing.TestServer;
import java.io.IOException;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.integration.util.CheckedRunnable;

class ReportingRegistryTest {
    @Test
    void executeLockedReportsTheOutermostWork() throws IOException {
        CheckedRunnable<IOException> failing = () -> {
            throw new IOException("secret");
        };
        try (var server = new TestServer(); var proxy = new HttpProxy(server); var client = Distlock.builder(proxy.url()).build()) {
            var runner = new ApplicationContextRunner().withConfiguration(AutoConfigurations.of(DistlockAdaptersAutoConfiguration.class));
            runner.withBean(Distlock.class, () -> client).run(context -> {
                DistlockRegistry registry = context.getBean(DistlockRegistry.class);
                assertThrows(IOException.class, () -> registry.executeLocked("job", failing));
                assertThrows(IOException.class, () -> registry.executeLocked("job", Duration.ofDays(1), failing));
                registry.executeLocked("job", () -> assertThrows(IOException.class, () -> registry.executeLocked("job", failing)));
                RegistryLock lock = registry.obtain("job");
                lock.lock();
                assertThat(registry.executeLocked("job", Duration.ofDays(1), () -> "result")).isEqualTo("result");
                lock.unlock();
            });
            var releases = proxy.bodies("release");
            assertThat(releases.subList(0, 2)).allSatisfy(body -> assertThat(body).contains("\"java.io.IOException\"").doesNotContain("secret"));
            assertThat(releases.get(2)).contains("\"succeeded\":true");
            assertThat(releases.get(3)).doesNotContain("outcome");
        }
    }

    @Test
    void nullPrefixAndKeyAreRefused() {
        assertThrows(IllegalArgumentException.class, () -> new ReportingRegistry((names, options) -> null, null, LockOptions.defaults()));
        var registry = new ReportingRegistry((names, options) -> null, "", LockOptions.defaults());
        assertThrows(IllegalArgumentException.class, () -> registry.obtain(null));
    }

    @Test
    void lossDoesNotHideTheWorksException() throws Exception {
        try (var server = new TestServer(); var client = Distlock.builder(server.url()).build()) {
            var registry = new ReportingRegistry(client);
            CheckedRunnable<IOException> losing = () -> {
                server.breakLock("spring/job");
                registry.obtain("job").hold().lost().join();
            };
            CheckedRunnable<IOException> failing = () -> {
                losing.run();
                throw new IOException();
            };
            var loss = assertThrows(ConcurrentModificationException.class, () -> registry.executeLocked("job", failing));
            assertThat(loss.getSuppressed()).singleElement().isInstanceOf(IOException.class);
            loss = assertThrows(ConcurrentModificationException.class, () -> registry.executeLocked("job", Duration.ofDays(1), failing));
            assertThat(loss.getSuppressed()).singleElement().isInstanceOf(IOException.class);
            assertThat(assertThrows(ConcurrentModificationException.class, () -> registry.executeLocked("job", losing)).getSuppressed()).isEmpty();

            var own = new ConcurrentModificationException();
            CheckedRunnable<RuntimeException> modifying = () -> {
                throw own;
            };
            assertThat(assertThrows(ConcurrentModificationException.class, () -> registry.executeLocked("job", modifying))).isSameAs(own);
        }
    }
}
