package io.github.distlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpHandler;
import com.sun.net.httpserver.HttpServer;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/** An HTTP server whose responses a test writes. */
final class FakeServer implements AutoCloseable {
    final List<String> paths = new CopyOnWriteArrayList<>();
    private final HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);

    FakeServer(HttpHandler handler) throws IOException {
        server.createContext("/", exchange -> {
            paths.add(exchange.getRequestURI().getPath());
            exchange.setStreams(new ByteArrayInputStream(exchange.getRequestBody().readAllBytes()), null);
            handler.handle(exchange);
        });
        server.start();
    }

    /** Sends JSON that is written with single quotes. */
    static void respond(HttpExchange exchange, int status, String body) throws IOException {
        try (exchange) {
            exchange.sendResponseHeaders(status, 0);
            exchange.getResponseBody().write(body.replace('\'', '"').getBytes(UTF_8));
        }
    }

    String url() {
        return "http://127.0.0.1:" + server.getAddress().getPort();
    }

    @Override
    public void close() {
        server.stop(0);
    }
}
