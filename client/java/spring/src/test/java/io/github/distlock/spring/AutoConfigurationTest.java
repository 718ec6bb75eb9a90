package io.github.distlock.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.distlock.Distlock;
import io.github.distlock.Hold;
import io.github.distlock.shedlock.DistlockProvider;
import io.github.distlock.testing.TestServer;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.LockingTaskExecutor;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.integration.support.locks.DefaultLockRegistry;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.support.locks.LockRegistry;

class AutoConfigurationTest {
    private static final String VARIABLES = StandardEnvironment.SYSTEM_ENVIRONMENT_PROPERTY_SOURCE_NAME;

    @AutoClose
    private static final TestServer SERVER = new TestServer();

    @AutoClose
    private final Distlock other = Distlock.builder(SERVER.url()).build();

    private final ApplicationContextRunner unconfigured = new ApplicationContextRunner()
            .withInitializer(context -> context.getEnvironment().getPropertySources().remove(VARIABLES))
            .withConfiguration(AutoConfigurations.of(DistlockAutoConfiguration.class, DistlockAdaptersAutoConfiguration.class));
    private final ApplicationContextRunner configured = unconfigured.withPropertyValues("distlock.endpoints=" + SERVER.url());

    @Test
    void createsNothingWithoutEndpoints() {
        unconfigured.run(context -> assertThat(context).doesNotHaveBean(Distlock.class).doesNotHaveBean(LockProvider.class));
    }

    @Test
    void variableForOtherClientsCreatesNothing() {
        var variables = new SystemEnvironmentPropertySource(VARIABLES, Map.of("DISTLOCK_ENDPOINTS", "locks:7000"));
        unconfigured.withInitializer(context -> context.getEnvironment().getPropertySources().addLast(variables))
                .run(context -> assertThat(context).hasNotFailed().doesNotHaveBean(Distlock.class));
    }

    @Test
    void createsAllBeansFromAList() {
        unconfigured.withPropertyValues("distlock.endpoints[0]=" + SERVER.url(), "distlock.owner=shop", "distlock.tls-ca=").run(context -> {
            assertThat(context).hasSingleBean(Distlock.class).hasSingleBean(LockProvider.class).hasSingleBean(LockRegistry.class);
            RegistryLock lock = context.getBean(DistlockRegistry.class).obtain("list");
            lock.lock();
            assertThat(other.holders("spring/list").get(0).owner()).isEqualTo("shop");
            lock.unlock();
        });
    }

    @SuppressWarnings("rawtypes") // the type has no parameter in Spring Integration 6
    record Sweeper(ExpirableLockRegistry registry) {}

    @Test
    void expirableRegistryIsInjectedAndKeepsHeldLocks() {
        configured.withBean(Sweeper.class).run(context -> {
            RegistryLock lock = context.getBean(DistlockRegistry.class).obtain("swept");
            lock.lock();
            context.getBean(Sweeper.class).registry().expireUnusedOlderThan(0);
            assertThat(other.holders("spring/swept")).hasSize(1);
            lock.unlock();
        });
    }

    @Test
    void adaptersUseTheApplicationsClient() {
        configured.withBean(Distlock.class, () -> other).run(context -> {
            assertThat(context).hasSingleBean(LockProvider.class).hasSingleBean(LockRegistry.class);
            assertThat(context.getBean(Distlock.class)).isSameAs(other);
        });
    }

    @Test
    void applicationsAdaptersReplaceOurs() {
        configured.withBean(LockProvider.class, () -> configuration -> Optional.empty()).withBean(DefaultLockRegistry.class, DefaultLockRegistry::new)
                .run(context -> assertThat(context).doesNotHaveBean(DistlockProvider.class).doesNotHaveBean(DistlockRegistry.class));
    }

    @Test
    void eachLibraryIsOptional() {
        configured.withClassLoader(new FilteredClassLoader(DistlockProvider.class))
                .run(context -> assertThat(context).hasSingleBean(LockRegistry.class).doesNotHaveBean(LockProvider.class));
        configured.withClassLoader(new FilteredClassLoader(LockRegistry.class))
                .run(context -> assertThat(context).hasSingleBean(LockProvider.class).doesNotHaveBean(LockRegistry.class));
    }

    @Test
    void lossInterruptsAShedLockTask() {
        configured.run(context -> {
            LockingTaskExecutor.Task task = () -> {
                other.forceRelease("shedlock/report", "");
                new CountDownLatch(1).await();
            };
            var configuration = new LockConfiguration(Instant.now(), "report", Duration.ofDays(1), Duration.ZERO);
            var executor = new DefaultLockingTaskExecutor(context.getBean(LockProvider.class));
            assertThatThrownBy(() -> executor.executeWithLock(task, configuration)).isInstanceOf(InterruptedException.class);
        });
    }

    @Test
    void holdOutlivesTheContext() {
        configured.run(context -> {
            try (Hold hold = context.getBean(Distlock.class).acquire("running")) {
                context.close();
                assertThat(hold.isHeld()).isTrue();
                assertThat(other.holders("running")).hasSize(1);
            }
            assertThat(other.holders("running")).isEmpty();
        });
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            distlock.endpoints=                | distlock.endpoints is empty
            distlock.endpoints=localhost:50051 | distlock.endpoints:
            distlock.tls=true                  | change every URL to https://
            distlock.tls-cert=client.pem       | must be set together
            distlock.token-file=missing        | cannot read missing
            distlock.bearer-token=two words    | must contain exactly one token
            distlock.ttl=10ms                  | distlock.ttl:
            """)
    void invalidPropertyFailsTheStart(String property, String message) {
        configured.withPropertyValues(property).run(context -> assertThat(context).getFailure().hasMessageContaining(message));
    }

    @Test
    void twoTokensFailTheStart() {
        configured.withPropertyValues("distlock.bearer-token=secret", "distlock.token-file=missing")
                .run(context -> assertThat(context).getFailure().hasMessageContaining("are both set").hasMessageNotContaining("secret"));
    }

    @Test
    void variableOverridesAFileButNotAnArgument() {
        var environment = new StandardEnvironment();
        var sources = environment.getPropertySources();
        sources.addLast(new MapPropertySource("file", Map.of("distlock.endpoints", "http://file")));
        Map<String, Object> variables = Map.of("DISTLOCK_ENDPOINTS", "a:50051", "DISTLOCK_URL", "http://a,http://b");
        sources.replace(VARIABLES, new SystemEnvironmentPropertySource(VARIABLES, variables));
        assertThat(Endpoints.find(environment).get(0).addresses()).containsExactly("http://a", "http://b");
        sources.addFirst(new MapPropertySource("arguments", Map.of("distlock.endpoints", "http://argument")));
        assertThat(Endpoints.find(environment).get(0).addresses()).containsExactly("http://argument");
    }
}
