package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/** Tests in virtual time that the search for a leader does not count as waiting. */
class WaitTimeTest {
    private static final long SECOND = TimeUnit.SECONDS.toNanos(1);
    private static final AttemptFailure UNSENT = new AttemptFailure(AttemptFailure.Kind.UNSENT, "");
    private static final AttemptFailure BROKEN = new AttemptFailure(AttemptFailure.Kind.UNKNOWN, "");
    private static final AttemptFailure NOT_LEADER = new AttemptFailure(AttemptFailure.Kind.NOT_EXECUTED, "NOT_LEADER", "", "");

    private final WaitTime wait = new WaitTime(0, 4 * SECOND, 6 * SECOND);

    @Test
    void searchExtendsTheWaitButLeavesTimeForTheAnswer() {
        wait.attemptFailed(SECOND / 2, 0, BROKEN, true);
        assertEquals(9 * SECOND / 2, wait.end());
        wait.attemptFailed(SECOND, SECOND, NOT_LEADER, false);
        assertEquals(5 * SECOND, wait.end());
        wait.attemptFailed(3 * SECOND, SECOND, UNSENT, false);
        assertEquals(11 * SECOND / 2, wait.end());
    }

    @Test
    void liveServerEndsTheSearch() {
        wait.attemptFailed(SECOND, 0, NOT_LEADER, false);
        wait.attemptFailed(2 * SECOND, SECOND, UNSENT, true);
        assertEquals(4 * SECOND, wait.end());
    }

    @Test
    void replacedAttemptNeitherExtendsTheWaitNorEndsTheSearch() {
        wait.attemptFailed(SECOND / 2, 0, new AttemptFailure(AttemptFailure.Kind.UNKNOWN, AttemptFailure.REPLACED, "", ""), true);
        assertEquals(4 * SECOND, wait.end());
        wait.attemptFailed(SECOND, SECOND / 2, BROKEN, true);
        assertEquals(5 * SECOND, wait.end());
    }
}
