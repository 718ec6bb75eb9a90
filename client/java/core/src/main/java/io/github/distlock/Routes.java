package io.github.distlock;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.concurrent.TimeUnit;

/** Chooses the endpoint for the next attempt, by the rules under "Finding a server" in proto/DESIGN.md. It requires the monitor of Servers. */
final class Routes {
    /** In a cluster of three, one of them is the next leader. */
    private static final int STANDBYS = 2;
    private static final long STANDBY_PAUSE = TimeUnit.SECONDS.toNanos(15);
    /** The servers are busy if a renewal takes this much more than twice the fastest. */
    private static final long BUSY_MARGIN = TimeUnit.MILLISECONDS.toNanos(50);
    private static final long LOOKUP_PAUSE = TimeUnit.SECONDS.toNanos(1);

    private final Servers servers;
    private final List<Route> configured;
    private final Addresses.Resolver resolver;
    /** The configured routes whose host names may have several addresses. */
    private final Map<Route, Addresses> named = new LinkedHashMap<>();
    /** Why each endpoint failed, until it responds again. */
    private final Map<Route, String> failures = new LinkedHashMap<>();
    private List<Route> all;
    private Route current;
    private long fastestRenewal = Long.MAX_VALUE;
    private long nextLookup = Long.MIN_VALUE;

    Routes(Servers servers, List<Endpoint> endpoints, Addresses.Resolver resolver) {
        this.servers = servers;
        this.resolver = resolver;
        configured = endpoints.stream().map(endpoint -> new Route(servers, endpoint)).toList();
        configured.stream().filter(route -> Addresses.mayExpand(route.endpoint.url)).forEach(route -> named.put(route, new Addresses(route.endpoint)));
        all = configured;
        current = all.get(0);
    }

    List<Route> all() {
        return all;
    }

    List<Route> configured() {
        return configured;
    }

    Route current() {
        return current;
    }

    boolean hasFailed(Route route) {
        return failures.containsKey(route);
    }

    String lastFailure(Route route, String otherwise) {
        return failures.getOrDefault(route, otherwise);
    }

    String describeFailures() {
        StringJoiner reasons = new StringJoiner("; ").setEmptyValue(current.endpoint.url + ": no response");
        failures.forEach((route, message) -> reasons.add(route.endpoint.url + ": " + message));
        return reasons.toString();
    }

    void responded(Route route) {
        failures.remove(route);
    }

    /** Records a failure, and leaves the endpoint. Every member forwards to the leader, so any other will do. */
    void failed(Route route, String why) {
        if (all.contains(route)) {
            failures.put(route, why);
        }
        if (!route.equals(current)) {
            return;
        }
        int next = all.indexOf(current) + 1;
        List<Route> inTurn = new ArrayList<>(all.subList(next, all.size()));
        inTurn.addAll(all.subList(0, next));
        inTurn.sort(Comparator.comparingInt(this::rank));
        current = inTurn.get(0);
        inTurn.stream().filter(other -> other.health.silent && !other.equals(current)).forEach(other -> other.health.check());
        lookUp();
    }

    /** Each endpoint gets a turn, the connected ones first. Then they alternate, and only health checks go to the silent ones. */
    private int rank(Route route) {
        if (route.health.silent) {
            return 3;
        }
        if (hasFailed(route)) {
            return 2;
        }
        return route.health.isConnected() ? 0 : 1;
    }

    /** Connects to one more member, unless the servers are busy. Otherwise all holders would need a handshake right after a failover. */
    void renewed(long took) {
        fastestRenewal = Math.min(fastestRenewal, took);
        boolean busy = took > 2 * fastestRenewal + BUSY_MARGIN;
        List<Health> others = all.stream().filter(route -> !route.equals(current)).map(route -> route.health).toList();
        if (busy || others.size() < STANDBYS || others.stream().filter(Health::isConnected).count() >= STANDBYS) {
            return;
        }
        long dueSince = servers.now() - STANDBY_PAUSE;
        others.stream()
                .filter(health -> !health.isConnected() && health.checkedAt < dueSince)
                .min(Comparator.comparingLong(health -> health.checkedAt))
                .ifPresent(Health::check);
    }

    /** Looks up the host names in the background, unless that is in progress or was done a moment ago. */
    void lookUp() {
        if (named.isEmpty() || servers.now() < nextLookup) {
            return;
        }
        nextLookup = LeaseClock.NEVER;
        Threads.execute(() -> {
            Map<Addresses, List<String>> found = new LinkedHashMap<>();
            named.values().forEach(addresses -> found.put(addresses, addresses.lookUp(resolver)));
            synchronized (servers) {
                nextLookup = servers.now() + LOOKUP_PAUSE;
                found.forEach(Addresses::update);
                updateAddresses();
            }
        });
    }

    /** Adds the other addresses of a route's host name, if it has any. */
    void useAddressesOf(Route route) {
        Addresses addresses = named.get(route);
        if (addresses != null) {
            addresses.nameFailed();
            updateAddresses();
        }
    }

    /** Reports whether a route leads to an address from a lookup, at which no call has succeeded yet. */
    boolean isUnprovenAddress(Route route) {
        return !configured.contains(route) && route.health.lastSuccess == Long.MIN_VALUE;
    }

    /** Removes an address that does not lead to the cluster. */
    void rejectAddress(Route route) {
        named.values().forEach(addresses -> addresses.reject(route.endpoint.url, servers.now()));
        if (route.equals(current)) {
            current = all.stream().filter(other -> !other.equals(route)).min(Comparator.comparingInt(this::rank)).orElseThrow();
        }
        updateAddresses();
    }

    private void updateAddresses() {
        setAddresses(named.values().stream().flatMap(addresses -> addresses.endpoints(servers.now()).stream()).toList());
    }

    /** Replaces the routes that lookups have added. The current one stays until the next lookup after its failure. */
    void setAddresses(List<Endpoint> found) {
        Map<String, Route> known = new LinkedHashMap<>();
        all.forEach(route -> known.put(route.endpoint.url, route));
        List<Route> latest = new ArrayList<>(configured);
        for (Endpoint endpoint : found) {
            Route route = known.computeIfAbsent(endpoint.url, url -> new Route(servers, endpoint));
            if (!latest.contains(route)) {
                latest.add(route);
            }
        }
        if (!latest.contains(current)) {
            latest.add(current);
        }
        all.stream().filter(route -> !latest.contains(route)).forEach(Route::retireStreams);
        all = List.copyOf(latest);
        failures.keySet().retainAll(all);
    }
}
