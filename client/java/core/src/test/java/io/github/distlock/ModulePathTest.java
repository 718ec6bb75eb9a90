package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.grack.nanojson.JsonObject;
import io.github.distlock.testing.TestServer;
import java.io.File;
import java.net.URISyntaxException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.spi.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class ModulePathTest {
    @Test
    void modularApplicationAcquiresALock(@TempDir Path dir) throws Exception {
        Path descriptor = Files.writeString(dir.resolve("module-info.java"), "module app { requires io.github.distlock; }");
        Path main = Files.writeString(dir.resolve("Main.java"), """
                package app;

                public class Main {
                    public static void main(String[] args) throws Exception {
                        javax.sql.DataSource readable = null;
                        io.github.distlock.JdbcGuard.postgresql();
                        try (var client = io.github.distlock.Distlock.fromEnv(); var hold = client.acquire("modular")) {
                            System.out.print(hold.names());
                        }
                    }
                }
                """);
        String modules = String.join(File.pathSeparator, location(Distlock.class), location(JsonObject.class));
        Path classes = dir.resolve("classes");
        ToolProvider javac = ToolProvider.findFirst("javac").orElseThrow();
        assertEquals(0, javac.run(System.out, System.err, "-proc:none", "-p", modules, "-d", classes.toString(), descriptor.toString(), main.toString()));

        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        var command = new ProcessBuilder(java, "-XX:TieredStopAtLevel=1", "-p", classes + File.pathSeparator + modules, "-m", "app/app.Main");
        try (var server = new TestServer()) {
            command.environment().keySet().removeIf(name -> name.startsWith("DISTLOCK_"));
            command.environment().put("DISTLOCK_URL", server.url());
            Process process = command.redirectError(dir.resolve("errors").toFile()).start();
            try {
                assertEquals(0, process.waitFor(), Files.readString(dir.resolve("errors")));
                assertEquals("[modular]", process.inputReader().readLine());
            } finally {
                process.destroyForcibly();
            }
        }
    }

    private static String location(Class<?> type) throws URISyntaxException {
        return Path.of(type.getProtectionDomain().getCodeSource().getLocation().toURI()).toString();
    }
}
