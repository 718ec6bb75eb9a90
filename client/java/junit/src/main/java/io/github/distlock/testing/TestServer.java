package io.github.distlock.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/**
 * An in-memory server on free loopback ports. It runs the binary that the system property {@code distlock.binary} or the variable
 * DISTLOCK_BINARY names, or else distlock from the PATH. It ends with the JVM, except on Windows if the JVM is killed.
 */
public final class TestServer implements AutoCloseable {
    private static final Pattern HTTP_PORT = Pattern.compile("\"http\":\"127.0.0.1:(\\d+)\"");
    private static final String READY = "\"msg\":\"distlock serves\"";

    private final Process process;
    private final int port;

    /**
     * Starts a server with any extra flags, and waits until it is ready. Its log is discarded, so the log flags have no effect.
     *
     * @throws UncheckedIOException if the binary is missing, the server exits, or it does not serve HTTP on 127.0.0.1
     */
    public TestServer(String... flags) {
        process = start(flags);
        try {
            endWithJvm(process);
            port = readPort(process.inputReader());
        } catch (IOException e) {
            process.destroyForcibly();
            throw new UncheckedIOException(e.getMessage(), e);
        }
        Thread drain = new Thread(() -> process.inputReader().lines().forEach(line -> { }), "distlock-test-server");
        drain.setDaemon(true);
        drain.start();
    }

    /** Returns the HTTP port. */
    public int port() {
        return port;
    }

    /** Returns the URL for a client, unless the flags have enabled TLS. */
    public String url() {
        return "http://127.0.0.1:" + port;
    }

    /**
     * Takes a lock away from all of its holders, and clears its minimum hold time. The holders are notified asynchronously, so wait for
     * {@code hold.lost()} or for its effect.
     *
     * @throws IllegalStateException if the server refuses, for example because the lock is free
     */
    public void breakLock(String name) {
        String escaped = name.chars().mapToObj(c -> String.format("\\u%04x", c)).collect(Collectors.joining());
        try {
            var request = (HttpURLConnection) URI.create(url() + "/v1/locks/force-release").toURL().openConnection(Proxy.NO_PROXY);
            request.setRequestProperty("Content-Type", "application/json");
            request.setDoOutput(true);
            try (OutputStream body = request.getOutputStream()) {
                body.write(("{\"name\":\"" + escaped + "\",\"by\":\"test\"}").getBytes(UTF_8));
            }
            if (request.getResponseCode() != HttpURLConnection.HTTP_OK) {
                try (InputStream error = request.getErrorStream()) {
                    String answer = error == null ? request.getResponseMessage() : new String(error.readAllBytes(), UTF_8).strip();
                    throw new IllegalStateException("cannot break lock \"" + name + "\": " + answer + "; pass the full name of a held lock");
                }
            }
            request.disconnect();
        } catch (IOException e) {
            throw new UncheckedIOException("cannot break lock \"" + name + "\": " + e.getMessage(), e);
        }
    }

    /** Kills the server, and waits until it has exited. */
    @Override
    public void close() {
        process.toHandle().destroyForcibly();
        process.onExit().join();
    }

    private static Process start(String... flags) {
        String binary = System.getProperty("distlock.binary", System.getenv().getOrDefault("DISTLOCK_BINARY", ""));
        List<String> command = new ArrayList<>(List.of(binary.isEmpty() ? "distlock" : binary, "serve", "--in-memory", "--run-async",
                "--address", "127.0.0.1", "--port", "0", "--http-address", "127.0.0.1:0"));
        command.addAll(List.of(flags));
        command.addAll(List.of("--log-format", "json", "--log-level", "info")); // last, because readPort needs them
        var builder = new ProcessBuilder(command).redirectErrorStream(true);
        builder.environment().keySet().removeIf(name -> name.startsWith("DISTLOCK_")); // they configure the developer's own cluster
        try {
            return builder.start();
        } catch (IOException e) {
            throw new UncheckedIOException(e.getMessage() + "; install distlock on the PATH, or set DISTLOCK_BINARY to its path. "
                    + "To build it without Go, run this in a distlock checkout (see docs/install.md#build-the-binary-with-docker): "
                    + "docker build --target binary --build-arg HOST=\"$(uname -sm)\" --output bin .", e);
        }
    }

    /**
     * Starts a shell that kills the server when its pipe from the JVM closes. Unlike a shutdown hook, that also happens after SIGKILL,
     * and only after the hook in which Spring releases its locks.
     */
    @SuppressWarnings("FutureReturnValueIgnored")
    private static void endWithJvm(Process server) throws IOException {
        if (System.getProperty("os.name").startsWith("Windows")) {
            Runtime.getRuntime().addShutdownHook(new Thread(server::destroyForcibly));
            return;
        }
        Process watchdog = new ProcessBuilder("/bin/sh", "-c", "trap '' HUP INT TERM; read line; kill -9 " + server.pid()).start();
        server.onExit().thenRun(watchdog::destroyForcibly); // the process ID may be reused
    }

    private static int readPort(BufferedReader log) throws IOException {
        StringBuilder seen = new StringBuilder();
        for (String line = log.readLine(); line != null; line = log.readLine()) {
            Matcher port = HTTP_PORT.matcher(line);
            if (port.find()) {
                return Integer.parseInt(port.group(1));
            }
            if (line.contains(READY)) {
                throw new IOException("the distlock server does not serve HTTP on 127.0.0.1; remove --http-address, or pass 127.0.0.1:PORT");
            }
            seen.append(line).append('\n');
        }
        throw new IOException("the distlock server did not start; check its flags and DISTLOCK_BINARY:\n" + seen);
    }
}
