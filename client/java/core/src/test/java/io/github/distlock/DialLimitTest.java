package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/** Tests the dial limit in virtual time. */
class DialLimitTest {
    private static final long TIMEOUT = TimeUnit.SECONDS.toNanos(3);
    private static final long INTERVAL = TimeUnit.MILLISECONDS.toNanos(100);

    @Test
    void overlappingConnectTimeoutsCauseOnePause() {
        var limit = new DialLimit();
        limit.failed(0, TIMEOUT);
        assertFalse(limit.allowsDial(TIMEOUT));
        for (long sent = INTERVAL; sent < TIMEOUT; sent += INTERVAL) {
            limit.failed(sent, sent + TIMEOUT);
            assertTrue(limit.allowsDial(sent + TIMEOUT));
        }
        limit.failed(2 * TIMEOUT, 2 * TIMEOUT);
        assertFalse(limit.allowsDial(2 * TIMEOUT));
    }
}
