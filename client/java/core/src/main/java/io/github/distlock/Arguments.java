package io.github.distlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URI;
import java.time.Duration;

/** Validates the arguments that the server cannot check. */
final class Arguments {
    static final Duration YEAR = Duration.ofDays(365);

    private Arguments() {}

    /** Rejects lone surrogates, because UTF-8 would encode different names alike. */
    static String name(String name) {
        if (name.isEmpty() || !UTF_8.newEncoder().canEncode(name)) {
            throw new IllegalArgumentException("a lock name must be non-empty, valid Unicode; got \"" + name + "\"");
        }
        return name;
    }

    static Duration duration(String argument, Duration value, long leastMillis) {
        if (value.compareTo(Duration.ofMillis(leastMillis)) < 0 || value.compareTo(YEAR) > 0) {
            throw new IllegalArgumentException(argument + " must be from " + leastMillis + " ms to a year; got " + value);
        }
        return value;
    }

    static URI endpoint(String url) {
        if (url.contains("@")) {
            throw new IllegalArgumentException("an endpoint must not contain credentials; use a token file or a client certificate");
        }
        if (url.matches("https?://[^?#\\s]+")) {
            URI uri = URI.create(url.replaceFirst("/+$", ""));
            if (uri.getHost() != null && uri.getPort() <= 65535) {
                return uri;
            }
        }
        throw new IllegalArgumentException("an endpoint must be the URL of an HTTP port, such as http://localhost:50080; got \"" + url + "\"");
    }
}
