package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpHandler;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** Tests the use of a host name's addresses. One server plays the name and its second address, and tells them apart by Host. */
class AddressesTest {
    private static final Credentials NONE = new Credentials(null, null, null, null);
    private static final HttpHandler SUCCESS = exchange -> FakeServer.respond(exchange, 200, "{}");
    private static final HttpHandler NOT_LEADER = exchange -> FakeServer.respond(exchange, 503, "{'code': 14, 'reason': 'NOT_LEADER'}");

    private volatile HttpHandler byName = HttpExchange::close;
    private volatile HttpHandler byAddress = SUCCESS;
    private final AtomicLong time = new AtomicLong();
    private final AtomicInteger lookups = new AtomicInteger();
    @AutoClose
    private final FakeServer server = new FakeServer(exchange -> {
        boolean named = exchange.getRequestHeaders().getFirst("Host").startsWith("localhost");
        (named ? byName : byAddress).handle(exchange);
    });
    private final Servers servers = new Servers(List.of(new Endpoint(server.url().replace("127.0.0.1", "localhost"), NONE)), false,
            new LeaseClock(time::get, () -> 0, () -> 0), () -> { }, this::resolve);
    private final Addresses addresses = new Addresses(new Endpoint("https://locks.test:1", NONE));

    AddressesTest() throws Exception {}

    @Test
    void brokenConnectionLeadsToTheNextAddress() throws Exception {
        callUntilAddressIsUsed();
    }

    @Test
    void silenceLeadsToTheNextAddress() throws Exception {
        servers.noteTtl(0);
        byName = exchange -> { };
        callUntilAddressIsUsed();
    }

    @Test
    void memberWithoutALeaderLeadsToTheNextAddressOfAKnownCluster() throws Exception {
        servers.cluster().id = "ours";
        byName = NOT_LEADER;
        callUntilAddressIsUsed();
    }

    @Test
    void addressOfAnotherSiteIsDropped() throws Exception {
        byAddress = exchange -> FakeServer.respond(exchange, 404, "no such site");
        callUntilAddressIsUsed();
        assertEquals(1, servers.size());
    }

    @Test
    void addressOfAnotherClusterIsDroppedAndEndsNoLease() throws Exception {
        servers.cluster().id = "ours";
        byAddress = exchange -> FakeServer.respond(exchange, 400, "{'code': 9, 'reason': 'OTHER_CLUSTER', 'metadata': {'cluster': 'theirs'}}");
        callUntilAddressIsUsed();
        assertEquals(1, servers.size());
        assertEquals("ours", servers.cluster().id);
    }

    @Test
    void unusableNameEndsACallWhateverItsAddressesDo() throws Exception {
        Route name = call().route;
        callUntilAddressIsUsed();
        assertTrue(servers.coversAllEndpoints(Set.of(name)));
    }

    @Test
    void addressesAreAReserveAndAlternateBetweenIpVersions() {
        addresses.update(addresses.lookUp(name -> parse("127.0.0.1", "127.0.0.2", "::1", "::2", "::3")));
        assertEquals(List.of(), hosts(0));
        addresses.nameFailed();
        assertEquals(List.of("[0:0:0:0:0:0:0:1]", "127.0.0.2", "[0:0:0:0:0:0:0:2]", "[0:0:0:0:0:0:0:3]"), hosts(0));
    }

    @Test
    void lastAddressStandsInWhileLookupsFail() {
        addresses.nameFailed();
        addresses.update(addresses.lookUp(name -> parse("127.0.0.1")));
        assertEquals(List.of(), hosts(0));
        addresses.update(addresses.lookUp(name -> {
            throw new UnknownHostException();
        }));
        assertEquals(List.of("127.0.0.1"), hosts(0));
        addresses.reject("https://127.0.0.1:1", 0);
        assertEquals(List.of(), hosts(0));
        assertEquals(List.of("127.0.0.1"), hosts(TimeUnit.MINUTES.toNanos(1)));
    }

    @Test
    void onlyNamesWithTheirOwnPortAreExpanded() {
        assertTrue(Addresses.mayExpand("https://locks.test:50080"));
        for (String url : List.of("https://locks.test:443", "http://locks.test", "http://locks.test:8080/a", "http://127.0.0.1:1", "http://[::1]:1")) {
            assertFalse(Addresses.mayExpand(url), url);
        }
    }

    private InetAddress[] resolve(String name) throws UnknownHostException {
        lookups.incrementAndGet();
        return parse("127.0.0.2", "127.0.0.1");
    }

    /** Lookups run in the background, but one at a time. Their number shows what the client knows, however slow the machine is. */
    private void callUntilAddressIsUsed() throws Exception {
        Attempt last;
        int calls = 0;
        do {
            assertTrue(lookups.get() < 10, "the client has looked up the name ten times, and has used none of its addresses");
            assertTrue(calls++ < 2_000, "the client has made 2,000 calls, and has used none of the name's addresses");
            time.addAndGet(TimeUnit.MILLISECONDS.toNanos(100));
            last = call();
        } while (last.route.endpoint.url.contains("localhost") || !wasAnswered(last));
    }

    /** On a busy machine, the client may take the server for silent. */
    private static boolean wasAnswered(Attempt attempt) throws Exception {
        return attempt.response.handle((body, failure) -> failure == null || !failure.getMessage().equals("no response")).get();
    }

    private Attempt call() throws Exception {
        Attempt attempt = servers.send("locks/release", Map.of(), null, LeaseClock.NEVER);
        attempt.response.exceptionally(failure -> null).get();
        return attempt;
    }

    private List<String> hosts(long now) {
        return addresses.endpoints(now).stream().map(endpoint -> endpoint.url.replaceAll("^https://|:1$", "")).toList();
    }

    private static InetAddress[] parse(String... literals) throws UnknownHostException {
        InetAddress[] parsed = new InetAddress[literals.length];
        for (int i = 0; i < literals.length; i++) {
            parsed[i] = InetAddress.getByName(literals[i]);
        }
        return parsed;
    }
}
