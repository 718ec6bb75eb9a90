package io.github.distlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URI;
import java.net.URISyntaxException;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CodingErrorAction;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/** Validates the arguments that the server cannot check. */
final class Arguments {
    static final Duration YEAR = Duration.ofDays(365);
    private static final int MAX_DETAIL = 256;

    private Arguments() {}

    /** Rejects lone surrogates, because UTF-8 would encode different names alike. */
    static String name(String name) {
        if (name.isEmpty() || !UTF_8.newEncoder().canEncode(name)) {
            throw new IllegalArgumentException("a lock name must be non-empty, valid Unicode; got \"" + name + "\"");
        }
        return name;
    }

    static String prefix(String prefix) {
        return prefix.isEmpty() ? prefix : name(prefix);
    }

    /** Cuts an outcome's detail to its limit, because a release must not fail for it. */
    static String detail(String detail) {
        ByteBuffer bytes = ByteBuffer.allocate(MAX_DETAIL);
        UTF_8.newEncoder().onMalformedInput(CodingErrorAction.REPLACE).encode(CharBuffer.wrap(detail), bytes, true);
        return UTF_8.decode(bytes.flip()).toString();
    }

    /** Accepts null as no text, because callers pass an exception's message. */
    static String text(@Nullable String text) {
        return text == null ? "" : text;
    }

    static Duration duration(String argument, Duration value, long leastMillis) {
        if (value.compareTo(Duration.ofMillis(leastMillis)) < 0 || value.compareTo(YEAR) > 0) {
            throw new IllegalArgumentException(argument + " must be from " + leastMillis + " ms to a year; got " + value);
        }
        if (!value.isZero() && value.toMillis() == 0) {
            throw new IllegalArgumentException(argument + " must be zero or at least 1 ms; got " + value.toNanos() + " ns, so check the unit");
        }
        return value;
    }

    static URI endpoint(String url) {
        if (url.contains("@")) {
            throw new IllegalArgumentException("an endpoint must not contain credentials; use a bearer token or a client certificate");
        }
        if (url.matches("https?://([^/]*,.*|.*[,;\\s]\\s*https?://.*)")) {
            throw invalidEndpoint(url, "pass each URL separately");
        }
        if (!url.matches("(?s)https?://.+")) {
            throw invalidEndpoint(url, "it must start with http:// or https://");
        }
        if (url.matches("https?://[^\\[/]*:[^/]*:.*")) {
            throw invalidEndpoint(url, "it has several colons; put IPv6 addresses in brackets");
        }
        URI uri;
        try {
            uri = new URI(url.replaceFirst("/+$", "")).parseServerAuthority();
        } catch (URISyntaxException e) {
            boolean underscore = url.matches("https?://[^/]*_.*");
            throw invalidEndpoint(url, underscore ? "Java rejects underscores in host names; use an alias or the IP address" : lowerCase(e.getReason()));
        }
        if (uri.getHost() == null) {
            throw invalidEndpoint(url, "it has no host");
        }
        if (uri.getPort() > 65535) {
            throw invalidEndpoint(url, "its port is above 65535");
        }
        if (uri.getRawQuery() != null || uri.getRawFragment() != null) {
            throw invalidEndpoint(url, "it must not have a query or fragment");
        }
        return uri;
    }

    private static String lowerCase(String sentence) {
        return Character.toLowerCase(sentence.charAt(0)) + sentence.substring(1);
    }

    private static IllegalArgumentException invalidEndpoint(String url, String problem) {
        return new IllegalArgumentException("invalid endpoint \"" + url + "\": " + problem + " (expected a URL such as http://localhost:50080)");
    }
}
