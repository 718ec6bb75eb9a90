package io.github.distlock;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.concurrent.TimeUnit;

/** Keeps the list of endpoints up to date, and takes the steps that Choice decides. It requires the monitor of Servers. */
final class Routes {
    /** The time between dials to an unreachable endpoint that no call needs. */
    private static final long STANDBY_PAUSE = TimeUnit.SECONDS.toNanos(15);
    private static final long LOOKUP_PAUSE = TimeUnit.SECONDS.toNanos(1);

    private final Servers servers;
    private final List<Route> configured;
    private final Addresses.Resolver resolver;
    /** The configured routes whose host names may have several addresses. */
    private final Map<Route, Addresses> named = new LinkedHashMap<>();
    /** Why each endpoint failed, until it responds again. */
    private final Map<Route, String> failures = new LinkedHashMap<>();
    private final Choice<Route> choice;
    private long nextLookup = Long.MIN_VALUE;

    Routes(Servers servers, List<Endpoint> endpoints, Addresses.Resolver resolver) {
        this.servers = servers;
        this.resolver = resolver;
        configured = endpoints.stream().map(endpoint -> new Route(servers, endpoint)).toList();
        configured.stream().filter(route -> Addresses.mayExpand(route.endpoint.url)).forEach(route -> named.put(route, new Addresses(route.endpoint)));
        choice = new Choice<>(configured, route -> route.health.state());
    }

    List<Route> all() {
        return choice.endpoints;
    }

    List<Route> configured() {
        return configured;
    }

    Route current() {
        return choice.current;
    }

    List<Route> standbys() {
        return choice.standbys();
    }

    boolean hasFailedThisRound(Route route) {
        return choice.hasFailed(route);
    }

    boolean allAreFailing() {
        return all().stream().allMatch(route -> failures.containsKey(route) || route.health.state() == Choice.State.SILENT);
    }

    String lastFailure(Route route, String otherwise) {
        return failures.getOrDefault(route, otherwise);
    }

    String describeFailures() {
        StringJoiner reasons = new StringJoiner("; ").setEmptyValue(current().endpoint.url + ": no response");
        failures.forEach((route, message) -> reasons.add(route.endpoint.url + ": " + message));
        return reasons.toString();
    }

    void recordSuccess(Route route) {
        failures.remove(route);
        choice.endRound();
    }

    /** Records a failure, and leaves the endpoint. Every member forwards to the leader, so any other will do. */
    void handleFailure(Route route, String why) {
        if (all().contains(route)) {
            failures.put(route, why);
        }
        if (route.equals(current())) {
            choice.failOver().forEach(other -> other.health.dialAhead());
            lookUp();
        }
    }

    /** Connects to one more member if that is due. Otherwise all holders would need a handshake right after a failover. */
    void afterRenewal(long took) {
        all().forEach(route -> route.health.silence.renewed(took));
        boolean isQuick = choice.renewed(took);
        if (!isQuick || !choice.needsStandby()) {
            return;
        }
        long dueSince = servers.now() - STANDBY_PAUSE;
        all().stream()
                .filter(route -> !route.equals(current()))
                .map(route -> route.health)
                .filter(health -> health.state() != Choice.State.READY && health.checkedAt < dueSince)
                .min(Comparator.comparingLong(health -> health.checkedAt))
                .ifPresent(Health::dialAhead);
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
        boolean wasCurrent = route.equals(current());
        if (wasCurrent) {
            choice.current = configured.get(0); // otherwise the address would stay
        }
        updateAddresses();
        if (wasCurrent) {
            choice.chooseNext();
        }
    }

    private void updateAddresses() {
        setAddresses(named.values().stream().flatMap(addresses -> addresses.endpoints(servers.now()).stream()).toList());
    }

    /** Replaces the routes that lookups have added. The current one stays until the next lookup after its failure. */
    void setAddresses(List<Endpoint> found) {
        Map<String, Route> known = new LinkedHashMap<>();
        all().forEach(route -> known.put(route.endpoint.url, route));
        List<Route> latest = new ArrayList<>(configured);
        for (Endpoint endpoint : found) {
            Route route = known.computeIfAbsent(endpoint.url, url -> new Route(servers, endpoint));
            if (!latest.contains(route)) {
                latest.add(route);
            }
        }
        if (!latest.contains(current())) {
            latest.add(current());
        }
        all().stream().filter(route -> !latest.contains(route)).forEach(Route::retireStreams);
        choice.endpoints = List.copyOf(latest);
        failures.keySet().retainAll(latest);
    }
}
