package io.github.distlock.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.distlock.Distlock;
import io.github.distlock.DistlockException;
import io.github.distlock.testing.Await;
import io.github.distlock.testing.TestServer;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.test.context.ContextConfiguration;
import org.springframework.test.context.TestContextManager;

/** Tests the server's process from another JVM, which has its own variables and can be killed. */
class ProcessTest {
    private static final String BINARY = System.getProperty("distlock.binary");

    static final class Suite {
        public static void main(String[] args) throws Exception {
            SharedServer.get();
            Distlock.builderFromEnv().onWarning(warning -> { }).build().acquire("suite");
            System.out.println("acquired");
            System.in.read();
        }
    }

    /** Loads a Spring test context, and then uses the server that its properties name, and the one that fromEnv finds. */
    @ContextConfiguration(classes = Object.class)
    static final class SpringSuite {
        public static void main(String[] args) {
            var context = new TestContextManager(SpringSuite.class).getTestContext().getApplicationContext();
            for (var builder : List.of(Distlock.builder(context.getEnvironment().getProperty("distlock.endpoints")), Distlock.builderFromEnv())) {
                try (Distlock client = builder.build()) {
                    System.out.println("refused: " + assertThrows(DistlockException.class, () -> client.acquire("suite")).getMessage());
                }
            }
        }
    }

    private static Process startSuite(Class<?> suite, Map<String, String> variables) throws IOException {
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        var command = new ProcessBuilder(java, "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"), suite.getName());
        command.environment().putAll(variables);
        return command.redirectErrorStream(true).start();
    }

    @Test
    void suiteIgnoresTheVariablesAndLeavesNoProcess(@TempDir Path dir) throws Exception {
        Files.createSymbolicLink(dir.resolve("distlock"), Path.of(BINARY).toAbsolutePath());
        try (var real = new TestServer(); var observer = Distlock.builder(real.url()).build()) {
            Process suite = startSuite(Suite.class, Map.of("PATH", dir.toString(), "DISTLOCK_BINARY", "", "DISTLOCK_URL", real.url(), "DISTLOCK_MAX_TTL", "invalid"));
            List<ProcessHandle> children;
            try {
                assertEquals("acquired", suite.inputReader().readLine());
                assertEquals(List.of(), observer.holders("suite"));
                children = suite.children().toList();
            } finally {
                suite.toHandle().destroyForcibly();
            }
            // A zombie counts as alive, but has no command.
            Await.until("the server has exited", () -> children.stream().allMatch(child -> child.info().command().isEmpty()));
        }
    }

    @Test
    void missingBinaryIsExplained(@TempDir Path dir) throws Exception {
        String missing = dir.resolve("missing").toString();
        String output = startSuite(Suite.class, Map.of("DISTLOCK_BINARY", missing)).inputReader().lines().collect(Collectors.joining("\n"));
        assertTrue(output.contains(missing) && output.contains("set DISTLOCK_BINARY"), output);
    }

    @Test
    void springTestNeedsNoBinaryUntilItUsesTheServer(@TempDir Path dir) throws Exception {
        try (var real = new TestServer()) {
            var variables = Map.of("DISTLOCK_BINARY", dir.resolve("missing").toString(), "DISTLOCK_URL", real.url());
            List<String> output = startSuite(SpringSuite.class, variables).inputReader().lines().toList();
            long explained = output.stream().filter(line -> line.startsWith("refused: ") && line.contains("docker build")).count();
            assertEquals(2, explained, String.join("\n", output));
        }
    }

    @Test
    void flagsCannotMakeTheStartHang() {
        new TestServer("--log-level", "error", "--log-format", "console").close();
        String message = assertThrows(UncheckedIOException.class, () -> new TestServer("--http-address", "none")).getMessage();
        assertTrue(message.contains("--http-address"), message);
    }

    @Test
    void failedStartShowsTheLog() {
        String message = assertThrows(UncheckedIOException.class, () -> new TestServer("--misspelled")).getMessage();
        assertTrue(message.contains("--misspelled"), message);
    }
}
