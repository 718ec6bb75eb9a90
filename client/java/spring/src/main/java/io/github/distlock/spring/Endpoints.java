package io.github.distlock.spring;

import io.github.distlock.Distlock;
import java.util.ArrayList;
import java.util.List;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.PropertySourcesPlaceholdersResolver;
import org.springframework.boot.context.properties.source.ConfigurationPropertySource;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.core.env.Environment;
import org.springframework.core.env.SystemEnvironmentPropertySource;

/**
 * The servers that an application names. Spring maps the command line's variables to properties too, so the addresses may be the gRPC
 * addresses in DISTLOCK_ENDPOINTS instead of URLs.
 */
record Endpoints(String property, List<String> addresses, boolean fromVariable) {
    private static final String URL = "distlock.url";
    private static final String ENDPOINTS = "distlock.endpoints";

    /** Lists the settings by precedence, so that DISTLOCK_URL overrides a file, but not an argument or a test's property. */
    static List<Endpoints> find(Environment environment) {
        List<Endpoints> found = new ArrayList<>();
        for (ConfigurationPropertySource source : ConfigurationPropertySources.get(environment)) {
            var binder = new Binder(List.of(source), new PropertySourcesPlaceholdersResolver(environment));
            for (String property : List.of(URL, ENDPOINTS)) {
                var addresses = binder.bind(property, Bindable.listOf(String.class));
                if (addresses.isBound()) {
                    found.add(new Endpoints(property, addresses.get(), source.getUnderlyingSource() instanceof SystemEnvironmentPropertySource));
                }
            }
        }
        return found;
    }

    /** Reports whether this is a variable that only the other clients can use, because its gRPC port implies no HTTP port. */
    boolean isForOtherClients() {
        return fromVariable && property.equals(ENDPOINTS)
                && addresses.stream().anyMatch(address -> !address.contains("://") && !address.endsWith(":50051"));
    }

    /** Returns a builder for these servers. With {@code requireTls}, it rejects plain HTTP, as the client does for DISTLOCK_TLS. */
    Distlock.Builder builder(boolean requireTls) {
        boolean grpcAddresses = addresses.stream().noneMatch(address -> address.contains("://"));
        boolean commandLineFormat = property.equals(URL) || grpcAddresses;
        if (fromVariable && commandLineFormat) {
            return Distlock.builderFromEnv();
        }
        if (addresses.isEmpty()) {
            throw new IllegalArgumentException(property + " is empty; set it to the servers' URLs, such as http://localhost:50080");
        }
        if (requireTls && addresses.stream().anyMatch(address -> address.startsWith("http://"))) {
            throw new IllegalArgumentException(property + ": distlock.tls or DISTLOCK_TLS is set; change every URL to https://");
        }
        try {
            return Distlock.builder(addresses.toArray(String[]::new));
        } catch (IllegalArgumentException e) {
            throw new IllegalArgumentException(property + ": " + e.getMessage(), e);
        }
    }
}
