package io.github.distlock.spring;

import io.github.distlock.Distlock;
import io.github.distlock.LockOptions;
import io.github.distlock.shedlock.DistlockProvider;
import java.time.temporal.ChronoUnit;
import net.javacrumbs.shedlock.core.LockProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnSingleCandidate;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.util.ClassUtils;

/** Creates a ShedLock provider and a lock registry for the client, each if its library is present and the application has none of its own. */
@AutoConfiguration(after = DistlockAutoConfiguration.class)
@ConditionalOnSingleCandidate(Distlock.class)
public final class DistlockAdaptersAutoConfiguration {
    DistlockAdaptersAutoConfiguration() {}

    private static LockOptions options(Environment environment) {
        String ttl = environment.getProperty("distlock.ttl", "");
        try {
            return ttl.isEmpty() ? LockOptions.defaults() : LockOptions.defaults().ttl(DurationStyle.detectAndParse(ttl, ChronoUnit.SECONDS));
        } catch (IllegalArgumentException e) {
            throw new IllegalArgumentException("distlock.ttl: " + e.getMessage(), e);
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass({LockProvider.class, DistlockProvider.class})
    static final class ShedLock {
        @Bean
        @ConditionalOnMissingBean(LockProvider.class)
        DistlockProvider distlockLockProvider(Distlock client, Environment environment) {
            return new DistlockProvider(client, "shedlock/", options(environment));
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(LockRegistry.class)
    static final class Integration {
        @Bean
        @ConditionalOnMissingBean(LockRegistry.class)
        DistlockRegistry distlockLockRegistry(Distlock client, Environment environment) {
            if (ClassUtils.isPresent("org.springframework.integration.util.CheckedCallable", LockRegistry.class.getClassLoader())) {
                return new ReportingRegistry(client, "spring/", options(environment));
            }
            return new DistlockRegistry(client, "spring/", options(environment));
        }
    }
}
