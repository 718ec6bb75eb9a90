package io.github.distlock;

import static io.github.distlock.Liveness.Step.CHECK;
import static io.github.distlock.Liveness.Step.CHECK_OTHERS;
import static io.github.distlock.Liveness.Step.LEAVE;
import static io.github.distlock.Liveness.Step.NONE;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** Tests the silence timeout in virtual time. */
class LivenessTest {
    private static final long SECOND = TimeUnit.SECONDS.toNanos(1);

    private final Liveness liveness = new Liveness();

    @Test
    void timeoutIsAnEighthOfTheTtlWithinLimits() {
        assertEquals(List.of(SECOND / 4, SECOND / 2, SECOND), Stream.of(1, 4, 60).map(ttl -> Liveness.timeout(ttl * SECOND)).toList());
    }

    @Test
    void silenceLeadsToChecksAndThenToAnotherServer() {
        assertEquals(List.of(NONE, CHECK, CHECK_OTHERS, LEAVE), Stream.generate(() -> liveness.tick(SECOND)).limit(4).toList());
    }

    @Test
    void responseRestartsTheTimeout() {
        liveness.tick(SECOND);
        liveness.tick(SECOND);
        liveness.interrupt();
        assertEquals(5, ticksUntilLeaving());
    }

    @Test
    void slowServerGetsThreeTimesItsResponseTime() {
        liveness.measured(SECOND);
        assertEquals(12, ticksUntilLeaving());
    }

    @Test
    void timeoutDoublesUntilAQuickResponse() {
        assertEquals(List.of(4, 8, 16, 32, 40, 40), Stream.generate(this::ticksUntilLeaving).limit(6).toList());
        liveness.measured(SECOND / 100);
        assertEquals(4, ticksUntilLeaving());
    }

    private int ticksUntilLeaving() {
        int ticks = 1;
        while (liveness.tick(SECOND) != LEAVE) {
            ticks++;
        }
        return ticks;
    }
}
