package io.github.distlock;

import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/** A timer on the lease clock. Its methods require the session's monitor, and its action runs with it. */
final class Alarm {
    /** The JDK's timers ignore suspend, so an alarm reads the clock at least this often. */
    private static final long SUSPEND_CHECK = TimeUnit.SECONDS.toNanos(1);

    private final Session session;
    private final Runnable action;
    private long time = LeaseClock.NEVER;
    private Scheduler.@Nullable Task timer;

    Alarm(Session session, Runnable action) {
        this.session = session;
        this.action = action;
    }

    /** Replaces the alarm's time. */
    void set(long newTime) {
        if (timer != null) {
            timer.cancel();
        }
        time = newTime;
        timer = time == LeaseClock.NEVER ? null : Threads.schedule(Math.min(time - session.now(), SUSPEND_CHECK), this::fire);
    }

    void clear() {
        set(LeaseClock.NEVER);
    }

    private void fire() {
        synchronized (session) {
            if (session.now() < time) {
                set(time);
                return;
            }
            clear();
            action.run();
        }
    }
}
