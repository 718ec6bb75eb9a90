package io.github.distlock.junit;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.MergedContextConfiguration;

/**
 * Connects every Spring test context to the shared server. It does not look for {@link DistlockTest}, because a test that lacks the
 * annotation would then start the application's workers on a real cluster.
 */
final class SpringContexts implements ContextCustomizerFactory {
    @Override
    public ContextCustomizer createContextCustomizer(Class<?> testClass, List<ContextConfigurationAttributes> attributes) {
        return new UseSharedServer();
    }

    /** A record, because Spring reuses a cached context only if its customizers are equal. */
    private record UseSharedServer() implements ContextCustomizer {
        /** Overrides the variables and the application's files, but not the test's own properties. */
        @Override
        public void customizeContext(ConfigurableApplicationContext context, MergedContextConfiguration configuration) {
            IdleWorkers.track(context, configuration.getTestClass());
            String url = SharedServer.url();
            Map<String, Object> properties = new HashMap<>();
            for (String name : List.of("distlock.url", "distlock.endpoints", "DISTLOCK_URL", "DISTLOCK_ENDPOINTS")) {
                properties.put(name, url);
            }
            for (String name : List.of("tls", "tls-ca", "tls-cert", "tls-key", "token-file", "bearer-token")) {
                properties.put("distlock." + name, "");
            }
            context.getEnvironment().getPropertySources()
                    .addBefore(StandardEnvironment.SYSTEM_PROPERTIES_PROPERTY_SOURCE_NAME, new MapPropertySource("distlockTestServer", properties));
        }
    }
}
