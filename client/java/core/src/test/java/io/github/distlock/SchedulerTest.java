package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;

/** Tests the timer's order, cancellation and thread. */
class SchedulerTest {
    private final Scheduler scheduler = new Scheduler(task -> {
        Thread thread = new Thread(task);
        thread.setDaemon(true);
        return thread;
    }, 0);

    @Test
    void tasksRunInOrderUnlessCanceled() throws Exception {
        BlockingQueue<String> ran = new LinkedBlockingQueue<>();
        Scheduler.Task never = scheduler.schedule(Long.MAX_VALUE, () -> ran.add("never"));
        synchronized (scheduler) {
            scheduler.schedule(0, () -> ran.add("canceled")).cancel();
            scheduler.schedule(0, () -> ran.add("first"));
            scheduler.schedule(0, () -> ran.add("second"));
        }
        assertEquals(List.of("first", "second"), List.of(ran.take(), ran.take()));
        never.cancel();
    }

    @Test
    void idleThreadExitsAndIsReplaced() throws Exception {
        for (int i = 0; i < 2; i++) {
            var thread = new CompletableFuture<Thread>();
            scheduler.schedule(0, () -> thread.complete(Thread.currentThread()));
            thread.get().join();
        }
    }
}
