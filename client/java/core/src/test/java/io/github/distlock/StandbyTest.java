package io.github.distlock;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;

/** Tests that a campaign declares a standby only to a cluster that accepts the field. */
class StandbyTest {
    @Test
    void currentClusterGetsTheField() throws Exception {
        assertEquals(List.of(true), campaign(200, "{'level': 17}", false));
    }

    @Test
    void olderClusterDoesNotGetTheField() throws Exception {
        assertEquals(List.of(false), campaign(200, "{'level': 16}", true));
    }

    @Test
    void campaignOutlastsARollback() throws Exception {
        assertEquals(List.of(true, false), campaign(200, "{'level': 17}", true));
    }

    @Test
    void campaignNeedsNoRouteForTheStatus() throws Exception {
        assertEquals(List.of(false), campaign(404, "no route", false));
    }

    /** Returns whether each request of a refused campaign has declared a standby. */
    private static List<Boolean> campaign(int status, String body, boolean isOld) throws Exception {
        List<Boolean> declared = new CopyOnWriteArrayList<>();
        try (FakeServer server = new FakeServer(exchange -> {
            String path = exchange.getRequestURI().getPath();
            if (path.endsWith("/cluster/status")) {
                FakeServer.respond(exchange, status, body);
                return;
            }
            boolean isStandby = new String(exchange.getRequestBody().readAllBytes(), UTF_8).contains("\"standby\":true");
            if (path.endsWith("/locks/acquire")) {
                declared.add(isStandby);
            }
            if (isOld && isStandby) {
                FakeServer.respond(exchange, 400, "{'code': 3, 'reason': 'INVALID_ARGUMENT', 'problem': {'field': 'standby'}}");
                return;
            }
            FakeServer.respond(exchange, 409, "{'code': 10, 'reason': 'WAIT_TIMEOUT'}");
        }); Distlock client = Distlock.builder(server.url()).unary(true).build()) {
            assertThrows(NotAcquiredException.class, () -> client.elect("leader", LockOptions.defaults(), hold -> { }));
        }
        return declared;
    }
}
