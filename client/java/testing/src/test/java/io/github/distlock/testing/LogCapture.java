package io.github.distlock.testing;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;

/** Collects what the client and its integrations log. */
public final class LogCapture extends Handler implements AutoCloseable {
    private final Logger logger = Logger.getLogger("io.github.distlock");
    private final BlockingQueue<LogRecord> records = new LinkedBlockingQueue<>();
    private final Runnable afterEach;

    public LogCapture() {
        this(() -> { });
    }

    /** Runs an action in the logging thread after each record, for example to block it. */
    public LogCapture(Runnable afterEach) {
        this.afterEach = afterEach;
        logger.addHandler(this);
    }

    /** Waits for a record whose message contains the text. */
    public LogRecord await(String text) throws InterruptedException {
        while (true) {
            LogRecord record = Await.next("a log record with '" + text + "'", records);
            if (record.getMessage().contains(text)) {
                return record;
            }
        }
    }

    /** Counts the records so far whose message contains the text, except those that await has consumed. */
    public long count(String text) {
        return records.stream().filter(record -> record.getMessage().contains(text)).count();
    }

    @Override
    public void publish(LogRecord record) {
        records.add(record);
        afterEach.run();
    }

    @Override
    public void flush() {}

    @Override
    public void close() {
        logger.removeHandler(this);
    }
}
