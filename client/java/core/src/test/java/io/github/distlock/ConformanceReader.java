package io.github.distlock;

import com.grack.nanojson.JsonObject;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;

/** The conformance program's listings, histories, watches and observers. */
final class ConformanceReader {
    /** The watch and observe commands, by name. */
    private final Map<String, JsonObject> prepared = new ConcurrentHashMap<>();
    private final Map<String, Watch<?>> started = new ConcurrentHashMap<>();

    Map<String, Object> execute(Distlock client, JsonObject command) throws InterruptedException {
        String name = command.getString("name", "");
        switch (command.getString("do")) {
            case "list" -> {
                List<String> locks = client.list(name, ListOptions.defaults().owner(command.getString("owner", ""))).locks().stream()
                        .map(lock -> lock.name() + ":" + lock.holders().get(0).owner() + ":" + lock.waiterCount()).toList();
                return Map.of("locks", String.join(",", locks), "count", locks.size());
            }
            case "history" -> {
                History history = command.has("limit") ? client.history(name, HistoryOptions.defaults().limit(command.getInt("limit"))) : client.history(name);
                List<String> entries = history.entries().stream().map(e -> String.join(":", e.owner(), e.cause(), e.by(), e.reason())).toList();
                List<String> closed = history.closedPeriods().stream()
                        .map(p -> String.join(":", p.owner(), p.cause(), p.closure() == null ? "" : p.closure().reason())).toList();
                return Map.of("entries", String.join(",", entries), "closed", String.join(",", closed), "truncated", history.truncated());
            }
            case "next" -> {
                return describe(start(client, name).next());
            }
            case "unwatch" -> started.get(name).close();
            default -> {
                prepared.put(name, command);
                if (command.getString("do").equals("watch") && !command.has("from")) { // the others report their errors at the first next
                    start(client, name);
                }
            }
        }
        return Map.of();
    }

    private Watch<?> start(Distlock client, String name) throws InterruptedException {
        JsonObject command = prepared.remove(name);
        if (command != null) {
            started.put(name, command.getString("do").equals("watch") ? client.watch(name, command.getLong("from")) : client.observe(name));
        }
        return started.get(name);
    }

    private static Map<String, Object> describe(Object change) {
        if (change instanceof LockEvent e) {
            return Map.of("kind", e.kind(), "lock", e.name(), "owner", e.owner(), "cause", e.cause(), "by", e.by());
        }
        Optional<Holder> holder = ((Optional<?>) change).map(Holder.class::cast);
        return Map.of("owner", holder.map(Holder::owner).orElse(""), "value", holder.map(Holder::value).orElse(""));
    }
}
