package io.github.distlock.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;

/** A route to a server that injects faults into single requests. An operation is the last part of a path, such as "acquire". */
public final class HttpProxy implements AutoCloseable {
    public record Response(int status, String body) {}

    /** Handles one request. Calling {@code forward} sends it to the server. */
    public interface Fault {
        Response apply(Callable<Response> forward) throws Exception;
    }

    public static final Response BAD_GATEWAY = new Response(502, "bad gateway");
    public static final Fault LOSE_REQUEST = forward -> BAD_GATEWAY;
    public static final Fault LOSE_RESPONSE = forward -> {
        forward.call();
        return BAD_GATEWAY;
    };

    private final HttpServer listener = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    private final ExecutorService threads = Executors.newCachedThreadPool();
    private final HttpClient upstream = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private final Map<String, Queue<Fault>> scripts = new ConcurrentHashMap<>();
    private final Map<String, List<String>> bodies = new ConcurrentHashMap<>();

    public HttpProxy(TestServer server) throws IOException {
        listener.createContext("/", exchange -> handle(server, exchange));
        listener.setExecutor(threads);
        listener.start();
    }

    /** Responds with an error that has this gRPC code and reason, without forwarding the request. */
    public static Fault refuse(int code, String reason) {
        return forward -> new Response(400, "{\"code\": " + code + ", \"reason\": \"" + reason + "\"}");
    }

    /** Interrupts a thread after the server has responded, and before the client receives the response. */
    public static Fault interrupt(Thread caller) {
        return forward -> {
            Response response = forward.call();
            caller.interrupt();
            return response;
        };
    }

    public String url() {
        return "http://127.0.0.1:" + listener.getAddress().getPort();
    }

    /** Applies one fault to each of an operation's next requests. Later requests are forwarded. */
    public void script(String operation, Fault... faults) {
        scripts.put(operation, new ConcurrentLinkedQueue<>(List.of(faults)));
    }

    /** Returns the bodies of an operation's requests so far. */
    public List<String> bodies(String operation) {
        return bodies.computeIfAbsent(operation, key -> new CopyOnWriteArrayList<>());
    }

    @Override
    public void close() {
        listener.stop(0);
        threads.shutdownNow();
    }

    private void handle(TestServer server, HttpExchange exchange) throws IOException {
        try (exchange) {
            String path = exchange.getRequestURI().getPath();
            String operation = path.substring(path.lastIndexOf('/') + 1);
            String body = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
            bodies(operation).add(body);
            HttpRequest request = HttpRequest.newBuilder(URI.create(server.url() + exchange.getRequestURI()))
                    .header("Content-Type", "application/json")
                    .method(exchange.getRequestMethod(), HttpRequest.BodyPublishers.ofString(body))
                    .build();
            Fault fault = scripts.getOrDefault(operation, new ConcurrentLinkedQueue<>()).poll();
            Response response = fault == null ? forward(request) : fault.apply(() -> forward(request));
            exchange.sendResponseHeaders(response.status(), 0);
            exchange.getResponseBody().write(response.body().getBytes(UTF_8));
        } catch (Exception e) {
            throw new IOException(e);
        }
    }

    private Response forward(HttpRequest request) throws IOException, InterruptedException {
        HttpResponse<String> response = upstream.send(request, HttpResponse.BodyHandlers.ofString());
        return new Response(response.statusCode(), response.body());
    }
}
