package io.github.distlock;

import io.github.distlock.testing.Await;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;

/** Leaves the pool without idle threads, and makes it fail like a JVM at its thread limit, until it is closed. */
final class ThreadLimit implements AutoCloseable {
    private final ThreadFactory factory = Threads.POOL.getThreadFactory();
    private final long keepAlive = Threads.POOL.getKeepAliveTime(TimeUnit.NANOSECONDS);

    /** First waits for the client's stream, because every HTTP request needs a thread. */
    ThreadLimit(Distlock client) {
        Await.until("the stream is open", client.session.servers::isStreaming);
        Threads.POOL.setThreadFactory(task -> {
            throw new OutOfMemoryError("unable to create native thread");
        });
        Threads.POOL.setKeepAliveTime(0, TimeUnit.NANOSECONDS);
        Await.until("the idle threads have exited", () -> Threads.POOL.getPoolSize() == Threads.POOL.getActiveCount());
    }

    @Override
    public void close() {
        Threads.POOL.setThreadFactory(factory);
        Threads.POOL.setKeepAliveTime(keepAlive, TimeUnit.NANOSECONDS);
    }
}
