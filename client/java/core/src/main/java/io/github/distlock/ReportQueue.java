package io.github.distlock;

import java.util.LinkedHashSet;
import java.util.SequencedSet;
import org.jspecify.annotations.Nullable;

/** A client's progress reports that are due. A few threads send them, because an outage would otherwise block one for each hold. */
final class ReportQueue {
    private static final int MAX_SENDERS = 32;

    private final Session session;
    private final SequencedSet<Reporter> due = new LinkedHashSet<>();
    private int senders;

    ReportQueue(Session session) {
        this.session = session;
    }

    /** Queues a reporter, unless it is queued already. It requires the session's monitor. */
    void add(Reporter reporter) {
        due.add(reporter);
        if (senders < MAX_SENDERS) {
            Threads.execute(this::sendAll);
        }
    }

    /** A sender counts only once it runs, because the pool drops a task for which the JVM cannot start a thread. */
    private void sendAll() {
        synchronized (session) {
            if (senders == MAX_SENDERS) {
                return;
            }
            senders++;
        }
        for (Reporter reporter = nextOrLeave(); reporter != null; reporter = nextOrLeave()) {
            Threads.runLogged(reporter::send);
        }
    }

    /** Returns the next reporter. If there is none, the calling thread stops counting as a sender. */
    private @Nullable Reporter nextOrLeave() {
        synchronized (session) {
            if (due.isEmpty()) {
                senders--;
                return null;
            }
            Reporter reporter = due.removeFirst();
            reporter.dequeued();
            return reporter;
        }
    }
}
