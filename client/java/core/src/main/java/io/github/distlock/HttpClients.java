package io.github.distlock;

import java.net.http.HttpClient;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/**
 * Stops the HttpClients of an endpoint once it is closed and unused. The garbage collector cannot: each has a selector thread, which
 * refers to the application's class loader, and through the application's static fields to the HttpClient itself.
 */
final class HttpClients {
    // The sets are weak, so that the garbage collector still stops the client of an address that is no longer used.
    private final Set<HttpClient> clients = Collections.newSetFromMap(new WeakHashMap<>());
    private final Set<Thread> selectors = Collections.newSetFromMap(new WeakHashMap<>());
    /** The endpoints' references. On newer JDKs, even a stopped client keeps the class loader alive while one refers to it. */
    private final Set<AtomicReference<@Nullable SharedHttpClient>> references = Collections.newSetFromMap(new WeakHashMap<>());
    /** The number of requests and sockets in progress. */
    private int uses;
    private boolean closed;

    /** Builds a client. The reference is cleared when all clients stop. The caller must be between beginUse and endUse. */
    SharedHttpClient start(HttpClient.Builder builder, AtomicReference<@Nullable SharedHttpClient> reference) {
        HttpClient client = builder.build();
        // Java 17 cannot close a client, but its selector exits on an interrupt. The client's text ends with the ID in that thread's name.
        String name = client.toString().replaceFirst(".*\\((\\d+)\\)$", "HttpClient-$1-SelectorManager");
        Thread[] threads = new Thread[2 * Thread.activeCount() + 16];
        int count = Thread.enumerate(threads);
        Thread selector = Arrays.stream(threads, 0, count).filter(thread -> thread.getName().equals(name)).findAny().orElse(null);
        synchronized (this) {
            references.add(reference);
            clients.add(client);
            if (selector != null) {
                selectors.add(selector);
            }
        }
        return new SharedHttpClient(client, selector);
    }

    synchronized void beginUse() {
        uses++;
    }

    void endUse() {
        synchronized (this) {
            uses--;
        }
        stopIfUnused();
    }

    /** Stops the clients after their last use. A later use starts another client, and then stops it again. */
    void close() {
        synchronized (this) {
            closed = true;
        }
        stopIfUnused();
    }

    private void stopIfUnused() {
        List<HttpClient> unused;
        List<Thread> threads;
        synchronized (this) {
            if (!closed || uses > 0) {
                return;
            }
            unused = List.copyOf(clients);
            threads = List.copyOf(selectors);
            references.forEach(reference -> reference.set(null));
            clients.clear();
            selectors.clear();
        }
        threads.forEach(Thread::interrupt);
        try {
            for (HttpClient client : unused) {
                if (client instanceof AutoCloseable closeable) { // since Java 21
                    closeable.close();
                }
            }
            for (Thread thread : threads) {
                thread.join();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } catch (Exception e) {
            Log.warn("failed to close an HTTP client", e);
        }
    }
}
