package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** Tests the choice of endpoints, on a clock that stands still. */
class RoutesTest {
    private static final long SLOW = 1_000_000_000;

    /** It serves every endpoint, under a path that names it. */
    @AutoClose
    private final FakeServer server = new FakeServer(exchange -> FakeServer.respond(exchange, 503, "{'code': 14, 'reason': 'NOT_LEADER'}"));
    private final Servers servers = new Servers(endpoints("a", "b", "c", "d"), false, new LeaseClock(() -> 0, () -> 0, () -> 0), () -> { });
    private final Routes routes = new Routes(servers, endpoints("a", "b", "c", "d"), InetAddress::getAllByName);

    RoutesTest() throws Exception {}

    @Test
    void connectedEndpointsGoFirstAndTheOthersAreDialedInTheBackground() {
        synchronized (servers) {
            health(1).markSilent();
            health(3).responded();
            assertEquals(List.of(3, 2, 3, 3), Stream.generate(this::failOver).limit(4).toList());
            assertEquals(List.of(0, 1, 2), checked());
        }
    }

    @Test
    void quickRenewalsConnectToTwoStandbys() {
        synchronized (servers) {
            routes.afterRenewal(0);
            assertEquals(List.of(1), checked());
            health(1).responded();
            routes.afterRenewal(SLOW);
            assertEquals(List.of(1), checked());
            routes.afterRenewal(0);
            health(2).responded();
            routes.afterRenewal(0);
            assertEquals(List.of(1, 2), checked());
        }
    }

    @Test
    void lateRenewalDoesNotRaiseTheSilenceTimeout() {
        Attempt renewal = servers.send("leases/keep-alive", Map.of(), null, LeaseClock.NEVER);
        renewal.response.cancel(false);
        synchronized (servers) {
            var late = new Attempt(renewal.route, renewal.cluster, -2 * SLOW, renewal.path, Map.of());
            servers.succeed(late, Json.parse("{\"results\": [{}]}"));
            Silence silence = renewal.route.health.silence;
            silence.restart();
            assertEquals(Silence.Step.SWITCH, Stream.generate(() -> silence.tick(servers.circumstances(true))).limit(4).toList().get(3));
        }
    }

    @Test
    void renewalTriesEachEndpointWithoutAPauseAndThenAwaitsAnElection() {
        for (int i = 0; i < 4; i++) {
            Attempt renewal = servers.send("leases/keep-alive", Map.of(), null, LeaseClock.NEVER);
            long pause = servers.maxRenewalPause(renewal, renewal.response.handle((body, failure) -> DistlockException.unwrap(failure)).join());
            assertEquals(i < 3, pause == 0, "attempt " + i + " is retried at once");
            assertTrue(pause < SLOW, "attempt " + i + " is retried quickly");
        }
    }

    @Test
    void loneEndpointWithoutALeaderGetsANewConnection() throws Exception {
        List<InetSocketAddress> connections = new CopyOnWriteArrayList<>();
        try (var balancer = new FakeServer(exchange -> {
            if (exchange.getRequestMethod().equals("POST")) { // not a health check
                connections.add(exchange.getRemoteAddress());
            }
            FakeServer.respond(exchange, 503, "{'code': 14, 'reason': 'NOT_LEADER'}");
        })) {
            var endpoint = new Endpoint(balancer.url(), new Credentials(null, null, null, null));
            var lone = new Servers(List.of(endpoint), false, LeaseClock.system(), () -> { });
            for (int calls = 0; connections.size() < 2; calls++) {
                assertTrue(calls < 100, "the client has made 100 calls, and fewer than two have reached the balancer");
                lone.send("locks/release", Map.of(), null, LeaseClock.NEVER).response.exceptionally(failure -> null).get();
            }
            assertNotEquals(connections.get(0), connections.get(1));
        }
    }

    @Test
    void lookupsAddAndRemoveEndpointsExceptTheCurrentOne() {
        synchronized (servers) {
            routes.setAddresses(endpoints("a", "e", "f"));
            assertEquals(List.of(1, 2, 3, 4), Stream.generate(this::failOver).limit(4).toList());
            routes.setAddresses(List.of());
            assertEquals(5, routes.all().size());
            assertEquals(0, failOver());
            routes.setAddresses(List.of());
            assertEquals(4, routes.all().size());
        }
    }

    private List<Endpoint> endpoints(String... names) {
        return Stream.of(names).map(name -> new Endpoint(server.url() + "/" + name, new Credentials(null, null, null, null))).toList();
    }

    private Health health(int index) {
        return routes.all().get(index).health;
    }

    private int failOver() {
        routes.handleFailure(routes.current(), "failed");
        return routes.all().indexOf(routes.current());
    }

    private List<Integer> checked() {
        return Stream.of(0, 1, 2, 3).filter(index -> health(index).checkedAt == 0).toList();
    }
}
