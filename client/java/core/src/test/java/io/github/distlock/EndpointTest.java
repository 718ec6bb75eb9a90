package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.github.distlock.testing.Await;
import io.github.distlock.testing.TestServer;
import java.net.http.WebSocket;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Tests that a replaced HTTP client serves its remaining users, and then ends its thread without a garbage collection. */
class EndpointTest {
    @AutoClose
    private static final TestServer SERVER = new TestServer();

    private final ThreadGroup threads = new ThreadGroup("endpoint");
    @AutoClose
    private final Endpoint endpoint = new Endpoint(SERVER.url(), new Credentials(null, null, null, null));

    /** A selector thread inherits the group of its creator. That tells it from those of earlier tests' clients, which may still be retrying. */
    @BeforeEach
    void startClient() throws Exception {
        var request = new FutureTask<>(() -> endpoint.exchange("cluster/status", Map.of(), ""));
        Thread.ofPlatform().group(threads).start(request);
        request.get();
    }

    @Test
    void unusedClientStopsAtOnce() throws Exception {
        assertStopped(replaceClient());
    }

    @Test
    void clientStopsAfterItsWatch() throws Exception {
        var events = new EventStream();
        endpoint.exchange("locks/watch", Map.of(), "", events);
        Thread selector = replaceClient();
        endpoint.exchange("locks/acquire", Map.of("names", List.of("job"), "owner", "test", "ttl", "60s"), "");
        Await.until("the watch reports the grant", () -> {
            events.demand(() -> { });
            Json message = events.poll();
            return message != null && !message.objects("events").isEmpty();
        });
        events.close();
        assertStopped(selector);
    }

    @Test
    void clientStopsAfterItsSocket() throws Exception {
        var answered = new CompletableFuture<Void>();
        WebSocket socket = endpoint.openSocket(endpoint.identity(), "", new WebSocket.Listener() {
            @Override
            public CompletionStage<?> onText(WebSocket source, CharSequence text, boolean last) {
                answered.complete(null);
                return null;
            }
        });
        Thread selector = replaceClient();
        socket.sendText("{\"operations\": [{\"id\": 1, \"keepAlive\": {}}]}", true).get(1, TimeUnit.MINUTES);
        answered.get(1, TimeUnit.MINUTES);
        endpoint.closeSocket(socket);
        assertStopped(selector);
    }

    /** Returns the thread of the client that it replaced. */
    private Thread replaceClient() throws InterruptedException {
        endpoint.exchange("cluster/status", Map.of(), "");
        List<Thread> selectors = Thread.getAllStackTraces().keySet().stream()
                .filter(thread -> thread.getName().endsWith("-SelectorManager") && threads.equals(thread.getThreadGroup())).toList();
        assertEquals(1, selectors.size(), "the endpoint's selector threads");
        endpoint.dropIdleConnections();
        return selectors.get(0);
    }

    private static void assertStopped(Thread selector) {
        Await.until("the selector thread exits", () -> !selector.isAlive());
    }
}
