package io.github.distlock;

import java.net.Inet6Address;
import java.net.InetAddress;
import java.net.URI;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/**
 * The further endpoints behind one host name, of whose addresses the JDK dials only the first. It can dial another one only if the URL
 * spells that out, and then sends the address as Host, which a virtual host does not accept. So they are a reserve for when the name
 * fails, and URLs that suggest a virtual host have none. The monitor of Servers guards its state.
 */
final class Addresses {
    private static final int MAX_ADDRESSES = 16;
    private static final Set<Integer> WEB_PORTS = Set.of(-1, 80, 443);
    private static final long REJECTION_TIME = TimeUnit.MINUTES.toNanos(1);

    /** Looks up a host name. */
    interface Resolver {
        InetAddress[] resolve(String name) throws UnknownHostException;
    }

    private final Endpoint named;
    private final URI uri;
    /** Until when each rejected URL is left out. */
    private final Map<String, Long> rejected = new HashMap<>();
    /** The URLs from the last successful lookup. */
    private List<String> urls = List.of();
    private boolean lookupFailed;
    private boolean needed;

    Addresses(Endpoint named) {
        this.named = named;
        uri = URI.create(named.url);
    }

    static boolean mayExpand(String url) {
        URI uri = URI.create(url);
        boolean isLiteral = uri.getHost().matches("[\\d.]+|\\[.*");
        boolean mayBeVirtualHost = WEB_PORTS.contains(uri.getPort()) || !uri.getPath().isEmpty();
        return !isLiteral && !mayBeVirtualHost;
    }

    /** Returns a URL for each address, or none after a failure. It blocks, and does not require the monitor. */
    List<String> lookUp(Resolver resolver) {
        try {
            return alternateVersions(resolver.resolve(uri.getHost())).stream().map(this::url).distinct().limit(MAX_ADDRESSES).toList();
        } catch (UnknownHostException e) {
            return List.of();
        }
    }

    /** Keeps the last addresses after any failure, because the JDK does not tell a name that is gone from a name server that is down. */
    void update(List<String> found) {
        lookupFailed = found.isEmpty();
        if (!lookupFailed) {
            urls = found;
        }
    }

    void nameFailed() {
        needed = true;
    }

    void reject(String url, long now) {
        rejected.put(url, now + REJECTION_TIME);
    }

    /** Returns the endpoints to use besides the name, which stands for the first address as long as it resolves. */
    List<Endpoint> endpoints(long now) {
        if (!needed) {
            return List.of();
        }
        rejected.values().removeIf(until -> until <= now);
        return urls.stream().skip(lookupFailed ? 0 : 1).filter(url -> !rejected.containsKey(url)).map(named::at).toList();
    }

    private String url(InetAddress address) {
        String host = address instanceof Inet6Address ? "[" + address.getHostAddress() + "]" : address.getHostAddress();
        return uri.getScheme() + "://" + host + ":" + uri.getPort();
    }

    /** Pairs IPv6 and IPv4 addresses, so that a network without one version costs only one attempt. */
    private static List<InetAddress> alternateVersions(InetAddress[] addresses) {
        Class<?> version = addresses[0].getClass();
        List<InetAddress> ordered = new ArrayList<>(Stream.of(addresses).filter(version::isInstance).toList());
        int position = 1;
        for (InetAddress address : addresses) {
            if (!version.isInstance(address)) {
                ordered.add(Math.min(position, ordered.size()), address);
                position += 2;
            }
        }
        return ordered;
    }
}
