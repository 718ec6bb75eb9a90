package io.github.distlock.junit;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.grack.nanojson.JsonWriter;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.HttpURLConnection;
import java.net.InetSocketAddress;
import java.util.Map;

/** Replaces a test server that cannot start. It refuses every call with the cause, whereas a closed port would make a client wait forever. */
final class RefusingServer {
    private static final int FAILED_PRECONDITION = 9;

    private RefusingServer() {}

    /** Starts a server that ends with the JVM, and returns its URL. */
    @SuppressWarnings("AddressSelection")
    static String start(String message) {
        byte[] refusal = JsonWriter.string(Map.of("code", FAILED_PRECONDITION, "reason", "NO_TEST_SERVER", "message", message)).getBytes(UTF_8);
        HttpServer server;
        try {
            server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        } catch (IOException e) {
            throw new UncheckedIOException(message, e);
        }
        server.createContext("/", exchange -> {
            try (exchange) {
                exchange.sendResponseHeaders(HttpURLConnection.HTTP_BAD_REQUEST, refusal.length);
                exchange.getResponseBody().write(refusal);
            }
        });
        Thread starter = new Thread(server::start);
        starter.setDaemon(true); // the server's thread inherits this
        starter.start();
        return "http://127.0.0.1:" + server.getAddress().getPort();
    }
}
