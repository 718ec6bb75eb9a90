package io.github.distlock.spring;

import io.github.distlock.Distlock;
import java.nio.file.Path;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.boot.convert.DurationUnit;

/** The client's properties. They are named like the command line's variables, which therefore override them. An empty one is unset. */
record ClientProperties(
        @DefaultValue("") String tlsCa,
        @DefaultValue("") String tlsCert,
        @DefaultValue("") String tlsKey,
        @DefaultValue("") String tokenFile,
        @DefaultValue("") String bearerToken,
        @DefaultValue("") String owner,
        @DurationUnit(ChronoUnit.SECONDS) @Nullable Duration timeout) {

    Distlock.Builder applyTo(Distlock.Builder builder) {
        if (tlsCert.isEmpty() != tlsKey.isEmpty()) {
            throw new IllegalArgumentException("distlock.tls-cert and distlock.tls-key must be set together");
        }
        if (!tlsCert.isEmpty()) {
            builder.clientCertificate(Path.of(tlsCert), Path.of(tlsKey));
        }
        if (!tlsCa.isEmpty()) {
            builder.caFile(Path.of(tlsCa));
        }
        if (!bearerToken.isEmpty() && !tokenFile.isEmpty()) {
            throw new IllegalArgumentException(
                    "distlock.bearer-token (DISTLOCK_BEARER_TOKEN) and distlock.token-file (DISTLOCK_TOKEN_FILE) are both set; remove one");
        }
        if (!bearerToken.isEmpty()) {
            builder.bearerToken(bearerToken);
        }
        if (!tokenFile.isEmpty()) {
            builder.tokenFile(Path.of(tokenFile));
        }
        if (!owner.isEmpty()) {
            builder.owner(owner);
        }
        return timeout == null ? builder : builder.timeout(timeout);
    }
}
