package io.github.distlock.junit;

import io.github.distlock.testing.TestServer;
import java.io.UncheckedIOException;
import org.jspecify.annotations.Nullable;

/** The JVM's test server. It is never closed, because Spring keeps its cached contexts and their clients until the JVM exits. */
final class SharedServer {
    private static final String URL_PROPERTY = "distlock.test.url";

    private static @Nullable TestServer server;
    private static @Nullable String refusingUrl;

    private SharedServer() {}

    /** Starts the server if necessary, and redirects {@code Distlock.fromEnv} to it. */
    static synchronized TestServer get() {
        if (server == null) {
            server = new TestServer();
            System.setProperty(URL_PROPERTY, server.url());
        }
        return server;
    }

    /** Like {@link #get}, for a test that may not need the server. If that cannot start, only calls to the returned URL fail. */
    static synchronized String url() {
        try {
            return get().url();
        } catch (UncheckedIOException e) {
            if (refusingUrl == null) {
                String message = "the distlock test server is not running: " + e.getMessage();
                System.getLogger(SharedServer.class.getName()).log(System.Logger.Level.WARNING, message);
                refusingUrl = RefusingServer.start(message);
                System.setProperty(URL_PROPERTY, refusingUrl);
            }
            return refusingUrl;
        }
    }
}
