package io.github.distlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.HashMap;
import java.util.Map;

/** The entries of a hold's metadata that the clients of all languages interpret. */
final class Metadata {
    /** What the holder has published, such as a leader's address. */
    static final String VALUE = "value";
    /** The type of the error with which an item of divided work keeps failing. */
    static final String FAILING = "distlock.failing";

    /** A job's latest progress report. It is the one entry that is dropped when there is no room. */
    private static final String PROGRESS = "progress";
    private static final int MAX_BYTES = 4096;

    private Metadata() {}

    /** Sets an entry, or removes it if the value is empty. */
    static Map<String, String> with(Map<String, String> metadata, String key, String value) {
        return withReport(withEntry(metadata, key, value), metadata.getOrDefault(PROGRESS, ""));
    }

    /** Sets the progress entry, or removes it if the text is empty or does not fit. */
    static Map<String, String> withReport(Map<String, String> metadata, String text) {
        return withIfRoom(withEntry(metadata, PROGRESS, ""), PROGRESS, text);
    }

    private static Map<String, String> withEntry(Map<String, String> metadata, String key, String value) {
        Map<String, String> changed = new HashMap<>(metadata);
        changed.compute(key, (name, old) -> value.isEmpty() ? null : value);
        return Map.copyOf(changed);
    }

    /** Adds one of the client's own entries, unless it exists or would not fit. */
    private static Map<String, String> withIfRoom(Map<String, String> metadata, String key, String value) {
        Map<String, String> extended = withEntry(metadata, key, value);
        int bytes = extended.entrySet().stream().mapToInt(entry -> (entry.getKey() + entry.getValue()).getBytes(UTF_8).length).sum();
        return metadata.containsKey(key) || bytes > MAX_BYTES ? metadata : extended;
    }

    /** Returns the caller's new metadata, with the client's own entries from the old. */
    static Map<String, String> replacing(Map<String, String> old, Map<String, String> metadata) {
        Map<String, String> kept = withIfRoom(metadata, FAILING, old.getOrDefault(FAILING, ""));
        return withIfRoom(kept, PROGRESS, old.getOrDefault(PROGRESS, ""));
    }
}
