package io.github.distlock;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Tests the warning about a JWT that nothing replaces. */
class ExpiryWarningTest {
    private final List<String> messages = new ArrayList<>();
    private final ExpiryWarning warning = new ExpiryWarning("file", messages::add);

    private static String jwt(long issued, long lifetime) {
        String claims = "{\"iat\": " + issued + ", \"exp\": " + (issued + lifetime) + "}";
        return "eyJhbGciOiJ9." + Base64.getUrlEncoder().withoutPadding().encodeToString(claims.getBytes(UTF_8)) + ".c2ln";
    }

    /** Uses a new token for some seconds, and returns the time that it had left at each warning. */
    private List<Long> notices(long issued, long lifetime, long duration) {
        List<Long> notices = new ArrayList<>();
        for (long age = 0; age <= duration; age++) {
            messages.clear();
            warning.check(jwt(issued, lifetime), Instant.ofEpochSecond(issued + age));
            if (!messages.isEmpty()) {
                notices.add(lifetime - age);
            }
        }
        return notices;
    }

    @Test
    void warnsOnceUnlessRotated() {
        assertEquals(List.of(), notices(1000, 600, 569));
        assertEquals(List.of(30L), notices(2000, 600, 700));
        assertEquals(List.of(50L), notices(3000, 300, 400));
        assertEquals(List.of(630L), notices(4000, 3600, 4000));
    }

    @Test
    void ignoresOtherAndExpiredTokens() {
        for (String token : List.of("dlk_secret", "a.b.c", "e30.e30.c2ln", "e30.bnVsbA.c2ln", jwt(1000, 300))) {
            warning.check(token, Instant.now());
        }
        assertEquals(List.of(), messages);
    }

    @Test
    void listenerReceivesTheWarning(@TempDir Path dir) throws Exception {
        Path file = Files.writeString(dir.resolve("token"), jwt(Instant.now().getEpochSecond() - 86_400, 90_000));
        var received = new CompletableFuture<Warning>();
        var credentials = new Credentials(file, null, null, null);
        credentials.warnOfExpiry(received::complete);
        credentials.token();
        assertTrue(received.get().message().endsWith("write a new token to " + file));
    }

    @Test
    void fixedTokenNeedsARestart() throws Exception {
        var received = new CompletableFuture<Warning>();
        var credentials = new Credentials(null, null, null, null);
        credentials.setToken(jwt(Instant.now().getEpochSecond() - 86_400, 90_000));
        credentials.warnOfExpiry(received::complete);
        credentials.token();
        assertTrue(received.get().message().endsWith("restart the program with a new token"));
    }
}
