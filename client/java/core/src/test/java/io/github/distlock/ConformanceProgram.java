package io.github.distlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.grack.nanojson.JsonObject;
import com.grack.nanojson.JsonParser;
import com.grack.nanojson.JsonParserException;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.stream.Collectors;

/** The program that client/conformance drives. Its arguments are optionally --unary, and the servers' URLs. */
final class ConformanceProgram implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofSeconds(5);
    private static final Map<String, String> ERRORS = Map.of(
            "GRACE_PERIOD", "grace-period", "NOT_WAITING", "not-waiting", "WAITER_AWAY", "not-waiting",
            "RELEASED", "released", "CLOSED", "closed", "UNAVAILABLE", "unavailable", "LOST", "lost",
            "OUT_OF_RANGE", "out-of-range", "NO_HISTORY", "no-history", "LEVEL_TOO_LOW", "level-too-low");
    /** The commands that never block. On a loaded machine, starting a thread would delay their responses. */
    private static final Set<String> IMMEDIATE = Set.of("check", "warned", "recalled");
    private static final Map<String, Object> UNKNOWN = Map.of("error", "unknown");

    private final Suspension suspension = new Suspension();
    private final Map<String, Hold> holds = new ConcurrentHashMap<>();
    private final Map<String, Lease> leases = new ConcurrentHashMap<>();
    private final Map<String, Thread> acquiring = new ConcurrentHashMap<>();
    private final Map<String, CompletableFuture<Boolean>> proceeding = new ConcurrentHashMap<>();
    private final Set<String> warned = ConcurrentHashMap.newKeySet();
    private final ConformanceReader reader = new ConformanceReader();
    private final ConformanceWorker worker = new ConformanceWorker();
    private final Distlock client;

    ConformanceProgram(String urls, boolean unary) {
        boolean fromVariables = urls.equals("variables");
        Distlock.Builder builder = fromVariables ? builderWithoutUrls() : Distlock.builder(urls.split(","));
        builder.unary(unary).owner("client").timeout(TIMEOUT).clock(suspension.clock).onWarning(w -> warned.addAll(w.names()));
        String bearerToken = System.getenv("OPTION_BEARER_TOKEN");
        if (bearerToken != null) {
            builder.bearerToken(bearerToken);
        }
        String tokenFile = System.getenv().getOrDefault(fromVariables ? "OPTION_TOKEN_FILE" : "DISTLOCK_TOKEN_FILE", "");
        client = tokenFile.isEmpty() ? builder.build() : builder.tokenFile(Path.of(tokenFile)).build();
    }

    private static Distlock.Builder builderWithoutUrls() {
        return System.getenv("OPTION_NO_ENDPOINTS") == null ? Distlock.builderFromEnv() : Distlock.builder();
    }

    public static void main(String[] args) throws IOException {
        boolean unary = args[0].equals("--unary");
        try (var first = new ConformanceProgram(args[args.length - 1], unary)) {
            Map<String, ConformanceProgram> programs = new HashMap<>(Map.of("", first));
            var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                JsonObject command = parse(line);
                programs.computeIfAbsent(command.getString("client", ""), name -> new ConformanceProgram(command.getString("endpoint"), unary)).start(command);
            }
        }
    }

    static JsonObject parse(String line) throws IOException {
        try {
            return JsonParser.object().from(line);
        } catch (JsonParserException e) {
            throw new IOException(e);
        }
    }

    void run(JsonObject command) {
        Map<String, Object> response = new HashMap<>(respond(command));
        response.put("id", command.getLong("id"));
        System.out.println(Json.format(response));
    }

    /** Runs a command that may block on its own thread. A caller's deadline and a cancellation are both interrupts. */
    void start(JsonObject command) {
        if (IMMEDIATE.contains(command.getString("do"))) {
            run(command);
            return;
        }
        Thread thread = new Thread(() -> run(command));
        thread.setDaemon(true);
        thread.start();
        if (command.getString("do").equals("acquire")) {
            acquiring.put(command.getString("name"), thread);
            if (command.has("timeout")) {
                Threads.schedule(seconds(command, "timeout").toNanos(), thread::interrupt);
            }
        }
    }

    @Override
    public void close() {
        client.close();
    }

    private Map<String, Object> respond(JsonObject command) {
        try {
            return execute(command);
        } catch (InterruptedException e) {
            return Map.of("error", "not-acquired");
        } catch (NotAcquiredException e) {
            return Map.of("error", "not-acquired", "message", e.getMessage());
        } catch (LockLostException e) {
            return Map.of("error", e.isReplaced() ? "replaced" : "lost", "cause", e.lossCause(), "by", e.by(), "message", e.getMessage());
        } catch (DistlockException e) {
            return Map.of("error", ERRORS.getOrDefault(e.reason(), e.reason()), "message", e.getMessage());
        } catch (IllegalArgumentException e) {
            return Map.of("error", "invalid", "message", e.getMessage());
        } catch (ExecutionException | RuntimeException e) {
            return Map.of("error", e.toString());
        }
    }

    private Map<String, Object> execute(JsonObject command) throws InterruptedException, ExecutionException {
        String name = command.getString("name", "");
        switch (command.getString("do")) {
            case "connect" -> { }
            case "ready" -> client.holders("ready");
            case "cancel" -> acquiring.get(name).interrupt();
            case "elect" -> client.elect(name, options(command), hold -> new CountDownLatch(1).await());
            case "work", "lead" -> runJob(command);
            case "grant" -> leases.put(name, client.lease(seconds(command, "ttl")));
            case "revoke" -> leases.get(name).close();
            case "close-lease" -> closeCleanly(leases.get(name));
            case "proceed" -> proceeding(name).complete(true);
            case "close" -> client.close();
            case "jump" -> suspension.add(seconds(command, "ttl"));
            case "block" -> Thread.sleep(seconds(command, "ttl").toMillis());
            case "break" -> {
                String reason = command.getString("reason", "");
                boolean wasHeld = command.has("token") ? client.forceRelease(name, command.getLong("token"), reason) : client.forceRelease(name, reason);
                return wasHeld ? Map.of() : Map.of("error", "not-held");
            }
            case "list", "history", "watch", "observe", "next", "unwatch" -> {
                return reader.execute(client, command);
            }
            case "divide", "items", "finish", "leave", "worker" -> {
                return worker.execute(client, command);
            }
            case "warned" -> {
                return Map.of("warned", warned.contains(name));
            }
            case "acquire" -> {
                Locker locker = command.has("under") ? leases.get(command.getString("under")) : client;
                if (locker == null) {
                    return UNKNOWN;
                }
                Hold hold = locker.acquire(name, options(command));
                holds.put(name, hold);
                return state(hold);
            }
            default -> {
                return holds.containsKey(name) ? use(holds.get(name), command) : UNKNOWN;
            }
        }
        return Map.of();
    }

    /** Closes a lease as if one thread had run all acquire commands, because a close under another thread's work is not clean. */
    private void closeCleanly(Lease lease) {
        synchronized (client.session) {
            Set<Long> tokens = holds.values().stream().map(Hold::token).collect(Collectors.toSet());
            client.session.leases.stream().filter(state -> state.id == lease.id()).flatMap(state -> state.holds.stream())
                    .filter(hold -> tokens.contains(hold.token)).forEach(hold -> hold.acquirer = Thread.currentThread());
        }
        lease.close();
    }

    private CompletableFuture<Boolean> proceeding(String name) {
        return proceeding.computeIfAbsent(name, key -> new CompletableFuture<>());
    }

    static final class JobError extends RuntimeException {
        private static final long serialVersionUID = 1;

        JobError() {
            super("secret");
        }
    }

    private void runJob(JsonObject command) throws InterruptedException, ExecutionException {
        String name = command.getString("name");
        String ending = command.getString("value");
        try {
            if (command.getString("do").equals("lead")) {
                client.elect(name, options(command), hold -> endJob(hold, ending));
                return;
            }
            Locker locker = command.has("under") ? leases.get(command.getString("under")) : client;
            try (Hold hold = locker.acquire(name, options(command))) {
                hold.runJob(() -> endJob(hold, ending));
            }
        } catch (JobError | InterruptedException | ExecutionException e) {
            if (ending.equals("success") || ending.equals("recall")) {
                throw e;
            }
        }
    }

    private void endJob(Hold hold, String ending) throws InterruptedException {
        switch (ending) {
            case "own" -> {
                hold.setOutcome(true, "own");
                throw new JobError();
            }
            case "error" -> throw new JobError();
            case "abort" -> throw new InterruptedException();
            case "recall" -> hold.recalled().join();
            case "proceed" -> proceeding(hold.names().get(0)).join();
            case "end" -> hold.lost().exceptionally(canceled -> null).join();
            default -> { }
        }
    }

    private static Map<String, Object> use(Hold hold, JsonObject command) throws InterruptedException, ExecutionException {
        Duration timeout = command.has("timeout") ? seconds(command, "timeout") : TIMEOUT;
        switch (command.getString("do")) {
            case "check" -> {
                return state(hold);
            }
            case "recalled" -> {
                return Map.of("recalled", hold.recalled().isDone());
            }
            case "lost" -> throw hold.lost().get();
            case "release" -> hold.release(timeout);
            case "hand-over" -> hold.handOver(command.getLong("to"), timeout);
            case "set" -> hold.setValue(command.getString("value"));
            case "set-metadata" -> hold.setMetadata(Map.of("value", command.getString("value")));
            case "progress" -> hold.setProgress(command.getString("value"));
            default -> throw new IllegalArgumentException("unknown command " + command);
        }
        return Map.of();
    }

    private static Map<String, Object> state(Hold hold) {
        hold.check();
        String slots = hold.slots().stream().map(String::valueOf).collect(Collectors.joining(","));
        return Map.of("token", hold.token(), "remaining", hold.remaining().toNanos() / 1e9, "slots", slots, "slot_names", String.join(",", hold.slotNames()));
    }

    private static LockOptions options(JsonObject command) {
        LockOptions options = LockOptions.defaults();
        for (String field : command.keySet()) {
            options = switch (field) {
                case "ttl" -> options.ttl(seconds(command, field));
                case "wait" -> options.maxWait(seconds(command, field));
                case "at_least" -> options.holdAtLeast(seconds(command, field));
                case "at_most" -> options.holdAtMost(seconds(command, field));
                case "lock_delay" -> options.lockDelay(seconds(command, field));
                case "replace" -> options.replace(seconds(command, field), "");
                case "mode" -> command.getString(field).equals("shared") ? options.shared() : options;
                case "limit" -> options.semaphore(command.getInt(field), command.getInt("permits", 1));
                case "slots" -> options.slots(List.of(command.getString(field).split(",", -1)), command.getInt("permits", 1));
                default -> options;
            };
        }
        return options;
    }

    static Duration seconds(JsonObject command, String field) {
        return Duration.ofNanos(Math.round(command.getDouble(field) * 1e9));
    }
}
