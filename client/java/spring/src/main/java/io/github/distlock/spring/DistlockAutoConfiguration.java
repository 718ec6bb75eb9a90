package io.github.distlock.spring;

import io.github.distlock.Distlock;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionOutcome;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.SpringBootCondition;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.context.annotation.Conditional;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;

/** Creates a client from the {@code distlock} properties, if they name a server and the application has no client of its own. */
@AutoConfiguration
@Conditional(DistlockAutoConfiguration.HasEndpoints.class)
public final class DistlockAutoConfiguration {
    DistlockAutoConfiguration() {}

    /** Unlike {@code close}, {@code shutdown} frees no lock under running work, so the order in which Spring destroys beans is irrelevant. */
    @Bean(destroyMethod = "shutdown")
    @ConditionalOnMissingBean
    Distlock distlockClient(Environment environment) {
        boolean requireTls = !environment.getProperty("distlock.tls", "").matches("(?i)|0|f|false");
        Distlock.Builder builder = Endpoints.find(environment).get(0).builder(requireTls);
        return Binder.get(environment).bindOrCreate("distlock", ClientProperties.class).applyTo(builder).build();
    }

    /** ConditionalOnProperty would miss a YAML list. A variable for other clients must not stop an application that has no use for ours. */
    static final class HasEndpoints extends SpringBootCondition {
        @Override
        public ConditionOutcome getMatchOutcome(ConditionContext context, AnnotatedTypeMetadata metadata) {
            boolean found = Endpoints.find(context.getEnvironment()).stream().anyMatch(endpoints -> !endpoints.isForOtherClients());
            return new ConditionOutcome(found, found ? "distlock.endpoints is set" : "neither distlock.endpoints nor DISTLOCK_URL names a URL");
        }
    }
}
