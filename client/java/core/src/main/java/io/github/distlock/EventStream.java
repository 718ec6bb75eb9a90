package io.github.distlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Flow;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;

/**
 * The server-sent events of one watch connection. It reads from the socket only on demand, so a slow reader holds up the server instead
 * of filling the heap. One thread at a time may read, and any may close it.
 */
@SuppressWarnings("FutureReturnValueIgnored")
final class EventStream implements HttpResponse.BodySubscriber<String> {
    private final CompletableFuture<Flow.Subscription> subscription = new CompletableFuture<>();
    private final CompletableFuture<Boolean> closed = new CompletableFuture<>();
    private final Queue<ByteBuffer> chunks = new ConcurrentLinkedQueue<>();
    private final ByteArrayOutputStream line = new ByteArrayOutputStream();
    private final StringBuilder data = new StringBuilder();
    private String type = "";
    private volatile Runnable onArrival = () -> { };
    private volatile boolean ended;

    /** Connects, and returns the first message, which has the starting revision. */
    Endpoint.Response open(Attempt attempt) throws InterruptedException {
        Endpoint endpoint = attempt.route.endpoint;
        String clusterId = attempt.cluster.id;
        if (clusterId.isEmpty()) { // a watch does not report it
            clusterId = endpoint.exchange("cluster/status", Map.of(), "").body().text("clusterId");
            attempt.route.serverAnswered();
        }
        endpoint.exchange(attempt.path, attempt.fields, clusterId, this);
        var arrivals = new Semaphore(0);
        while (true) {
            Json first = poll();
            if (first != null) {
                return new Endpoint.Response(first, clusterId);
            }
            demand(arrivals::release);
            arrivals.acquire();
        }
    }

    /** Returns the next message, or null if it has not arrived yet. It throws the failure that has ended the stream. */
    @Nullable Json poll() {
        boolean isComplete = ended;
        for (String text = nextLine(); text != null; text = nextLine()) {
            if (text.equals(": no leader yet")) {
                throw new AttemptFailure(AttemptFailure.Kind.NOT_EXECUTED, "NOT_LEADER", "the member has no leader", "");
            } else if (text.startsWith("event:")) {
                type = text.substring("event:".length()).strip();
            } else if (text.startsWith("data:")) {
                data.append(text, "data:".length(), text.length());
            } else if (text.isEmpty()) {
                Json message = takeMessage();
                if (message != null) {
                    return message;
                }
            }
        }
        if (isComplete) {
            throw new AttemptFailure(AttemptFailure.Kind.UNKNOWN, "the watch's connection ended");
        }
        return null;
    }

    /** Reads more after poll has returned null. The callback runs when anything arrives or the stream ends, and must not block. */
    void demand(Runnable callback) {
        onArrival = callback;
        if (ended) {
            callback.run();
        } else {
            subscription.thenAccept(source -> source.request(1));
        }
    }

    void close() {
        subscription.thenAccept(Flow.Subscription::cancel).whenComplete((result, failure) -> closed.complete(true));
    }

    /** Runs an action once, after close has ended the connection. */
    void afterClose(Runnable action) {
        closed.thenRun(action);
    }

    private @Nullable String nextLine() {
        for (ByteBuffer chunk = chunks.peek(); chunk != null; chunk = chunks.peek()) {
            while (chunk.hasRemaining()) {
                byte next = chunk.get();
                if (next == '\n') {
                    String text = line.toString(UTF_8);
                    line.reset();
                    return text.stripTrailing();
                }
                line.write(next);
            }
            chunks.remove();
        }
        return null;
    }

    /** Returns null for a heartbeat, or an event of an unknown type. */
    private @Nullable Json takeMessage() {
        String text = data.toString();
        boolean isFailure = type.equals("failure");
        boolean isMessage = type.isEmpty() && !text.isEmpty();
        data.setLength(0);
        type = "";
        Json message = isMessage ? Json.parse(text) : null;
        boolean isGarbled = isMessage && message == null;
        if (isFailure || isGarbled) {
            throw Failures.fromResponse(200, text);
        }
        return message;
    }

    @Override
    public CompletionStage<String> getBody() {
        return CompletableFuture.completedFuture("{}"); // the request returns as soon as it has the headers
    }

    @Override
    public void onSubscribe(Flow.Subscription source) {
        subscription.complete(source);
    }

    @Override
    public void onNext(List<ByteBuffer> buffers) {
        chunks.addAll(buffers);
        onArrival.run();
    }

    @Override
    public void onError(Throwable failure) {
        onComplete();
    }

    @Override
    public void onComplete() {
        ended = true;
        onArrival.run();
    }
}
