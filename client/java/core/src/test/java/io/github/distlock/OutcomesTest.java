package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrowsExactly;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/** Checks the client against the table of outcomes that all clients share. */
class OutcomesTest {
    @Test
    void everyReasonHasTheOutcomeInTheTable() throws Exception {
        List<Json> rows = Json.parse(Files.readString(Path.of("../../../proto/reason/reasons.json"))).objects("reasons");
        assertFalse(rows.isEmpty());
        for (Json row : rows) {
            String reason = row.text("reason");
            String outcome = row.text("outcome");
            DistlockException error = Failures.fromResponse(500, Json.format(Map.of("code", row.number("code"), "reason", reason)));
            boolean definite = error.isDefinite() || error instanceof LockLostException;
            assertEquals(outcome.equals("final") && !row.flag("reconnect"), definite, reason + " is definite");
            if (error instanceof AttemptFailure failure) {
                assertEquals(outcome.equals("unknown"), failure.kind == AttemptFailure.Kind.UNKNOWN, reason + " may have been executed");
            }
        }
    }

    @Test
    void onlyAWaitMayBeQueuedAfterNotLeader() throws Exception {
        for (boolean waits : List.of(false, true)) {
            var attempts = new AtomicInteger();
            try (var fake = new FakeServer(exchange -> FakeServer.respond(exchange, 500,
                    attempts.incrementAndGet() == 1 ? "{'code': 14, 'reason': 'NOT_LEADER'}" : "{'code': 7, 'reason': 'PERMISSION_DENIED'}"))) {
                var endpoint = new Endpoint(fake.url(), new Credentials(null, null, null, null));
                var session = new Session(List.of(endpoint), false, "", Servers.ATTEMPT_TIMEOUT, LeaseClock.system(), warning -> { });
                try (var call = new Call(session, LeaseClock.NEVER)) {
                    assertThrowsExactly(DistlockException.class,
                            () -> call.retry(() -> session.servers.send("locks/acquire", Map.of(), null, Servers.ATTEMPT_TIMEOUT), waits));
                    assertEquals(waits, call.takeDelivered());
                }
            }
        }
    }
}
