package io.github.distlock;

import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** Sends one hold's progress reports in the background. The session's monitor guards its state, except for the unsent text. */
final class Reporter {
    /** Writes a report to the hold's metadata, and passes its call to {@code onStart} before it checks the hold. */
    interface Writer {
        void write(String text, Consumer<Call> onStart) throws InterruptedException;
    }

    /** The time before the first report, and between two reports. */
    private static final long INTERVAL = TimeUnit.SECONDS.toNanos(5);

    private final Session session;
    private final HoldState hold;
    private final Writer writer;
    private final Alarm alarm;
    private final AtomicReference<@Nullable String> unsent = new AtomicReference<>();
    /** Whether a new text needs no alarm, because a report is scheduled or on its way, or the hold has ended. */
    private volatile boolean isActive;
    private @Nullable Call call;

    Reporter(Session session, HoldState hold, Writer writer) {
        this.session = session;
        this.hold = hold;
        this.writer = writer;
        alarm = new Alarm(session, this::onAlarm);
    }

    /** Replaces the unsent text. Only the first call after a pause takes the monitor. */
    void set(String text) {
        unsent.set(text);
        if (isActive) {
            return;
        }
        synchronized (session) {
            if (!isActive) {
                isActive = true;
                hold.reporter = this;
                schedule();
            }
        }
    }

    /** Cancels the next report and the one on its way, so that neither delays the client's close. It requires the monitor. */
    void stop(DistlockException why) {
        alarm.clear();
        if (call != null) {
            call.abort(why);
        }
    }

    /** Records that a sender has taken this reporter from the queue, and must call {@link #send}. It requires the monitor. */
    void dequeued() {
        alarm.clear();
    }

    /** Sends the unsent text, and schedules the next report. It blocks, so the caller must not hold the monitor. */
    void send() {
        String text = unsent.getAndSet(null);
        try {
            if (text != null && !tryWrite(text)) {
                unsent.compareAndSet(null, text);
            }
        } finally {
            synchronized (session) {
                call = null;
                schedule();
            }
        }
    }

    /** Returns false if the report needs another attempt. The job learns of a loss from its hold. */
    private boolean tryWrite(String text) {
        try {
            writer.write(Arguments.detail(text), this::track);
            return true;
        } catch (DistlockException e) {
            return e.isDefinite() && !Cleanup.REJECTED_CREDENTIALS.contains(e.reason()); // a rejected token may be replaced
        } catch (InterruptedException e) {
            return false;
        }
    }

    private void track(Call started) {
        synchronized (session) {
            call = started;
        }
    }

    private void schedule() {
        if (hold.reported == null) {
            alarm.set(session.now() + INTERVAL);
        }
    }

    private void onAlarm() {
        isActive = false; // before the test, so that either this method or set sees a new text
        if (unsent.get() != null) {
            isActive = true;
            schedule(); // in case the JVM cannot start a sender
            session.reports.add(this);
        }
    }
}
