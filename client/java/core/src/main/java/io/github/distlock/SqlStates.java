package io.github.distlock;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/** Converts the SQLSTATEs of distlock's PostgreSQL functions to the client's exceptions. */
final class SqlStates {
    /** Matches the message of DL001, which ends with the lock's name in JSON. */
    private static final Pattern STALE = Pattern.compile("token (\\d{1,18}) is stale: the floor is (\\d{1,18}) for lock (\"(?:[^\"\\\\]|\\\\.)*+\")");

    private SqlStates() {}

    /** Returns an exception whose cause is the failure, or null if the failure needs no conversion. */
    static @Nullable RuntimeException convert(Throwable failure) {
        if (failure instanceof DistlockException) {
            return null;
        }
        List<Throwable> chain = new ArrayList<>();
        collect(failure, chain);
        for (Throwable cause : chain) {
            RuntimeException converted = cause instanceof SQLException e ? convertOne(e) : null;
            if (converted != null) {
                converted.initCause(failure);
                return converted;
            }
        }
        return null;
    }

    /** Adds an exception and everything that it wraps, outermost first. The chain may have cycles. */
    private static void collect(@Nullable Throwable failure, List<Throwable> chain) {
        if (failure == null || chain.contains(failure)) {
            return;
        }
        chain.add(failure);
        collect(failure.getCause(), chain);
        if (failure instanceof SQLException e) {
            collect(e.getNextException(), chain);
        }
    }

    private static @Nullable RuntimeException convertOne(SQLException e) {
        String message = Objects.requireNonNullElse(e.getMessage(), "");
        return switch (Objects.requireNonNullElse(e.getSQLState(), "")) {
            case "DL001" -> parseStale(message);
            case "DL002" -> new IllegalArgumentException(message);
            case "DL003" -> new DistlockException("NO_PASS", message);
            default -> null;
        };
    }

    private static @Nullable StalePassException parseStale(String message) {
        Matcher parts = STALE.matcher(message);
        Json lock = parts.find() ? Json.parse("{\"name\":" + parts.group(3) + "}") : null;
        if (lock == null) {
            return null;
        }
        return new StalePassException(lock.text("name"), Long.parseLong(parts.group(1)), Long.parseLong(parts.group(2)));
    }
}
