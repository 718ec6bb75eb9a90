package io.github.distlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.grack.nanojson.JsonObject;
import com.grack.nanojson.JsonParser;
import com.grack.nanojson.JsonParserException;
import java.time.Instant;
import java.util.Base64;
import java.util.function.Consumer;

/** Warns once of each JWT that is still in use when its replacement is overdue. Times are in seconds since 1970. Not thread-safe. */
final class ExpiryWarning {
    /** How long servers accept an expired JWT. */
    private static final long LEEWAY = 30;

    private final String advice;
    private final Consumer<String> warn;
    private String token = "";
    private long warnAt = Long.MAX_VALUE;
    private long expires;

    ExpiryWarning(String advice, Consumer<String> warn) {
        this.advice = advice;
        this.warn = warn;
    }

    void check(String current, Instant time) {
        long now = time.getEpochSecond();
        if (!current.equals(token)) {
            token = current;
            JsonObject claims = claims(current);
            expires = claims.getLong("exp", 0);
            warnAt = expires > 0 ? expires - notice(expires - claims.getLong("iat", now)) : Long.MAX_VALUE;
        }
        if (now < warnAt) {
            return;
        }
        warnAt = Long.MAX_VALUE;
        if (now < expires + LEEWAY) { // after that, calls report the expiry
            Instant at = Instant.ofEpochSecond(expires);
            warn.accept("the bearer token is expiring at " + at + ", and locks will be lost soon after: " + advice);
        }
    }

    /** Kubernetes issues tokens for at least ten minutes, renews them when a fifth is left, and takes up to 90 seconds to update the file. */
    private static long notice(long lifetime) {
        return lifetime < 600 ? lifetime / 6 : Math.min(lifetime / 5 - 90, 86_400);
    }

    /** Returns no claims unless the token is a JWT. */
    private static JsonObject claims(String token) {
        String[] parts = token.split("\\.", -1);
        try {
            return parts.length == 3 ? JsonParser.object().from(new String(Base64.getUrlDecoder().decode(parts[1]), UTF_8)) : new JsonObject();
        } catch (JsonParserException | IllegalArgumentException e) {
            return new JsonObject();
        }
    }
}
