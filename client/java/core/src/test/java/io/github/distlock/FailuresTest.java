package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpExchange;
import io.github.distlock.testing.LogCapture;
import java.io.IOException;
import java.net.ConnectException;
import java.net.http.HttpConnectTimeoutException;
import java.nio.channels.ClosedChannelException;
import java.nio.channels.UnresolvedAddressException;
import java.security.cert.CertificateException;
import java.security.cert.CertificateExpiredException;
import java.time.Duration;
import java.util.AbstractMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import javax.net.ssl.SSLHandshakeException;
import org.junit.jupiter.api.Test;

/** Tests that every failure is reported, with its cause. */
class FailuresTest {
    @Test
    void networkErrorsNameTheirCause() {
        Map.of("cannot resolve the host name", new ConnectException().initCause(new UnresolvedAddressException()),
                "connection refused", new ConnectException().initCause(new ClosedChannelException()),
                "Network is unreachable", new ConnectException("Network is unreachable"),
                "timed out while connecting", new HttpConnectTimeoutException(""),
                "it has expired", new SSLHandshakeException("").initCause(new CertificateException(new CertificateExpiredException())),
                "TLS failed: protocol_version", new IOException(new SSLHandshakeException("protocol_version")))
                .forEach((cause, error) -> assertContains(cause, Failures.fromNetwork((IOException) error, true).getMessage()));
    }

    @Test
    void addressErrorsNameTheirCause() {
        Map.of("a:50080", "start with http://", "http://a_b", "underscores", "http://::1:50080", "brackets", "http://a:x", "port number",
                "http://a:65536", "above 65535", "http://a:1,b:1", "separately", "http://a?b", "query")
                .forEach((url, cause) -> assertContains(cause, assertThrows(IllegalArgumentException.class, () -> Distlock.builder(url)).getMessage()));
    }

    @Test
    void unlimitedWaitWarnsOfAnUnusableServer() throws Exception {
        var suspension = new Suspension();
        var warning = new CompletableFuture<Warning>();
        try (var hangsUp = new FakeServer(exchange -> {
            suspension.add(Duration.ofSeconds(1));
            exchange.close();
        }); var client = Distlock.builder(hangsUp.url()).clock(suspension.clock).onWarning(warning::complete).build()) {
            var waiter = new Background<>(() -> client.acquire("a"));
            assertContains("waiting for a server: " + hangsUp.url() + ": the connection broke", warning.get().message());
            assertContains("not the gRPC port", warning.get().message());
            assertInstanceOf(InterruptedException.class, waiter.interrupt().failure());
        }
    }

    @Test
    void outageIsReportedOnceAllEndpointsHaveFailed() throws Exception {
        try (var first = new FakeServer(HttpExchange::close); var second = new FakeServer(HttpExchange::close)) {
            Servers servers = servers(first, second);
            for (boolean expected : List.of(false, true, false)) {
                servers.send("locks/release", Map.of(), null, Servers.ATTEMPT_TIMEOUT).response.exceptionally(failure -> null).get();
                assertEquals(expected, servers.claimOutageWarning());
            }
        }
    }

    @Test
    void errorInARequestReachesTheCaller() throws Exception {
        Map<String, Object> unreadable = new AbstractMap<>() {
            @Override
            public boolean containsKey(Object key) {
                return false;
            }

            @Override
            public Set<Entry<String, Object>> entrySet() {
                throw new NoClassDefFoundError("missing");
            }
        };
        try (var fake = new FakeServer(HttpExchange::close);
                var call = new Call(new Session(List.of(endpoint(fake)), false, "", Servers.ATTEMPT_TIMEOUT, LeaseClock.system(), warning -> { }))) {
            var failure = assertThrows(DistlockException.class, () -> call.invoke("locks/acquire", unreadable, null));
            assertInstanceOf(NoClassDefFoundError.class, failure.copy().getCause());
        }
    }

    @Test
    void errorInATimerIsLogged() throws Exception {
        try (var log = new LogCapture()) {
            Threads.schedule(0, () -> {
                throw new LinkageError();
            });
            assertInstanceOf(LinkageError.class, log.await("background task").getThrown());
        }
    }

    private static Servers servers(FakeServer first, FakeServer second) {
        return new Servers(List.of(endpoint(first), endpoint(second)), false, LeaseClock.system(), () -> { });
    }

    private static Endpoint endpoint(FakeServer server) {
        return new Endpoint(server.url(), new Credentials(null, null, null, null));
    }

    private static void assertContains(String part, String message) {
        assertTrue(message.contains(part), message);
    }
}
