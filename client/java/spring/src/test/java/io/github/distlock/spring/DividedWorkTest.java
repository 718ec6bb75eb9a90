package io.github.distlock.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.distlock.Distlock;
import io.github.distlock.DivideOptions;
import io.github.distlock.Hold;
import io.github.distlock.Items;
import io.github.distlock.testing.Await;
import io.github.distlock.testing.TestServer;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Phaser;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.context.support.GenericApplicationContext;

class DividedWorkTest {
    private static final DivideOptions OPTIONS = DivideOptions.defaults().ttl(Duration.ofHours(1)).settle(Duration.ZERO);

    @AutoClose
    private final TestServer server = new TestServer();
    @AutoClose
    private final Distlock client = Distlock.builder(server.url()).build();
    private final BlockingQueue<String> events = new LinkedBlockingQueue<>();
    private final Semaphore mayReturn = new Semaphore(0);

    private void work(String item, Hold hold) throws InterruptedException {
        events.add("started");
        try {
            new CountDownLatch(1).await();
        } finally {
            events.add("interrupted");
            mayReturn.acquireUninterruptibly();
            events.add(hold.isHeld() ? "returned with the lock" : "returned without the lock");
        }
    }

    private DividedWork worker(Items items) {
        return new DividedWork(client, "group", items, this::work, OPTIONS, Duration.ZERO);
    }

    private void expect(String... expected) throws InterruptedException {
        for (String event : expected) {
            assertThat(Await.next(event, events)).isEqualTo(event);
        }
    }

    @Test
    void itemsStopBeforeBeansAreDestroyed() throws Exception {
        var context = new GenericApplicationContext();
        context.registerBean(DividedWork.class, () -> worker(Items.fixed("a")));
        context.registerBean(DisposableBean.class, () -> () -> events.add("destroyed with " + client.holders("group/items/a").size() + " holders"));
        context.refresh();
        expect("started");
        var closing = new Thread(context::close);
        closing.start();
        expect("interrupted");
        Await.until("Spring waits or has finished", () -> closing.getState() == Thread.State.TIMED_WAITING || !closing.isAlive());
        mayReturn.release();
        expect("returned with the lock", "destroyed with 0 holders");
    }

    @Test
    void workerRestartsAfterAStop() throws Exception {
        DividedWork worker = worker(Items.fixed("a"));
        for (int run = 0; run < 2; run++) {
            worker.start();
            expect("started");
            mayReturn.release();
            worker.stop();
            assertThat(worker.isRunning()).isFalse();
            assertThat(client.holders("group/items/a")).isEmpty();
            expect("interrupted", "returned with the lock");
        }
    }

    @Test
    void workerSurvivesAFailedFirstList() throws Exception {
        var failed = new AtomicBoolean();
        DividedWork worker = worker(() -> {
            if (!failed.getAndSet(true)) {
                throw new SQLException("the database is down");
            }
            return List.of("a");
        });
        worker.start();
        expect("started");
        mayReturn.release();
        worker.stop();
    }

    @Test
    void workerEndsWithItsClient() throws Exception {
        DividedWork worker = worker(Items.fixed("a"));
        worker.start();
        expect("started");
        mayReturn.release();
        client.close();
        Await.until("the worker has ended", () -> Thread.getAllStackTraces().keySet().stream().noneMatch(t -> t.getName().equals("distlock-divide-group")));
        assertThat(worker.isRunning()).isFalse();
    }

    @Test
    void workAndListMayStopTheirBean() throws Exception {
        var bean = new AtomicReference<DividedWork>();
        Items stoppingList = () -> {
            bean.get().stop();
            events.add("stopped");
            return List.of();
        };
        var stoppedByWork = new DividedWork(client, "group", Items.fixed("a"), (item, hold) -> stoppingList.list(), OPTIONS);
        for (DividedWork worker : List.of(worker(stoppingList), stoppedByWork)) {
            bean.set(worker);
            worker.start();
            expect("stopped");
            worker.stop();
            assertThat(client.list("group/").locks()).isEmpty();
        }
    }

    @Test
    void twoBeansMayStopEachOther() throws Exception {
        var beans = new CopyOnWriteArrayList<DividedWork>();
        var bothWork = new Phaser(2);
        for (int i = 0; i < 2; i++) {
            int peer = 1 - i;
            beans.add(new DividedWork(client, "group" + i, Items.fixed("a"), (item, hold) -> {
                bothWork.arriveAndAwaitAdvance();
                beans.get(peer).stop();
                events.add("stopped");
            }, OPTIONS));
        }
        beans.forEach(DividedWork::start);
        expect("stopped", "stopped");
        beans.forEach(DividedWork::stop);
        assertThat(client.list("group").locks()).isEmpty();
    }

    @Test
    void stopAlsoWaitsForAnEarlierWorker() throws Exception {
        DividedWork worker = worker(Items.fixed("a"));
        worker.start();
        expect("started");
        worker.stop(() -> {});
        expect("interrupted");
        worker.start();
        worker.stop(() -> events.add("stopped"));
        Await.until("only the first worker runs",
                () -> Thread.getAllStackTraces().keySet().stream().filter(t -> t.getName().equals("distlock-divide-group")).count() == 1);
        mayReturn.release();
        expect("returned with the lock", "stopped");
    }

    @Test
    void nullArgumentIsRejectedAtOnce() {
        assertThrows(NullPointerException.class, () -> worker(null));
    }
}
