package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class EnvironmentTest {
    @Test
    void urlsComeFromTheMostSpecificVariable() {
        assertEquals(List.of("http://localhost:50080"), urls(Map.of(), false));
        assertEquals(List.of("http://a:50080", "http://[::1]:50080"), urls(Map.of("DISTLOCK_ENDPOINTS", "a:50051, [::1]:50051"), false));
        assertEquals(List.of("https://a:50080"), urls(Map.of("DISTLOCK_ENDPOINTS", "a:50051", "DISTLOCK_TLS", "true"), false));
        assertEquals(List.of("https://a:50080"), urls(Map.of("DISTLOCK_ENDPOINTS", "a:50051", "DISTLOCK_CONTEXT", "prod"), true));
        assertEquals(List.of("http://b:1", "https://c"), urls(Map.of("DISTLOCK_URL", "http://b:1/, https://c", "DISTLOCK_ENDPOINTS", "a:1"), false));
    }

    @Test
    void invalidVariableIsNamed() {
        Map.of("DISTLOCK_URL", List.of("", "a:50080", "http://a,"), "DISTLOCK_ENDPOINTS", List.of("", "a:6441", "a"), "DISTLOCK_CONTEXT", List.of("prod"),
                "DISTLOCK_TLS", List.of("yes"), "DISTLOCK_TLS_CERT", List.of("a.crt"), "DISTLOCK_TLS_KEY", List.of("a.key"),
                "DISTLOCK_TIMEOUT", List.of("0", "-1s", "soon", "1s2", "99999999999999999999h"))
                .forEach((variable, values) -> values.forEach(value -> assertInvalid(variable, Map.of(variable, value))));
        assertInvalid("with commas", Map.of("DISTLOCK_URL", "http://a:1/;http://b:1"));
        assertInvalid("https://", Map.of("DISTLOCK_URL", "http://a", "DISTLOCK_TLS", "1"));
    }

    @Test
    void timeoutIsADurationOrSeconds() {
        Map.of("", 10_000, "7", 7_000, ".5", 500, "1m30.5s", 90_500, "250ms", 250).forEach((text, millis) -> {
            try (var client = Distlock.builder(new Environment(Map.of("DISTLOCK_TIMEOUT", text))).build()) {
                assertEquals(Duration.ofMillis(millis), Duration.ofNanos(client.session.timeout), "DISTLOCK_TIMEOUT=" + text);
            }
        });
    }

    @Test
    void builderOverridesTheVariables(@TempDir Path dir) throws Exception {
        Path token = Files.setPosixFilePermissions(Files.writeString(dir.resolve("token"), "secret"), PosixFilePermissions.fromString("rw-------"));
        var sent = new CompletableFuture<String>();
        try (var fake = new FakeServer(exchange -> {
            sent.complete(exchange.getRequestHeaders().getFirst("Authorization"));
            FakeServer.respond(exchange, 200, "{}");
        })) {
            Map<String, String> variables = Map.of("DISTLOCK_URL", fake.url(), "DISTLOCK_TOKEN_FILE", dir.resolve("missing").toString());
            assertInvalid("missing: no such file", variables);
            try (var client = Distlock.builder(new Environment(variables)).tokenFile(token).build()) {
                client.holders("a");
            }
            assertEquals("Bearer secret", sent.get());
        }
    }

    private static List<String> urls(Map<String, String> variables, boolean hasTlsFiles) {
        return new Environment(variables).endpoints(hasTlsFiles).stream().map(URI::toString).toList();
    }

    private static void assertInvalid(String part, Map<String, String> variables) {
        String message = assertThrows(IllegalArgumentException.class, () -> Distlock.builder(new Environment(variables)).build()).getMessage();
        assertTrue(message.contains(part), message);
    }
}
