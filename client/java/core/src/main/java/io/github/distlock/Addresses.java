package io.github.distlock;

import java.net.Inet6Address;
import java.net.InetAddress;
import java.net.URI;
import java.net.UnknownHostException;
import java.util.Arrays;
import java.util.List;

/**
 * Finds further endpoints behind a host name, because the JDK dials only its first address. It can dial another one only if the URL
 * spells that out, and then neither verifies the name nor sends it as Host. That excludes TLS, and URLs that suggest a virtual host.
 */
final class Addresses {
    private static final int MAX_ADDRESSES = 16;

    private Addresses() {}

    static boolean mayExpand(String url) {
        URI uri = URI.create(url);
        boolean isLiteral = uri.getHost().matches("[\\d.]+|\\[.*");
        boolean mayBeVirtualHost = uri.getPort() == -1 || uri.getPort() == 80 || !uri.getPath().isEmpty();
        return uri.getScheme().equals("http") && !isLiteral && !mayBeVirtualHost;
    }

    /** Returns no URLs after a failure, because the JDK does not tell a name that is gone from a name server that is down. */
    static List<String> lookUp(String url) {
        URI uri = URI.create(url);
        try {
            return urls(InetAddress.getAllByName(uri.getHost()), uri.getPort());
        } catch (UnknownHostException e) {
            return List.of();
        }
    }

    /** Returns a URL for each address of the preferred IP version, if there are several. The other version leads to the same servers. */
    static List<String> urls(InetAddress[] addresses, int port) {
        boolean ipv6 = addresses[0] instanceof Inet6Address;
        List<String> urls = Arrays.stream(addresses)
                .filter(address -> (address instanceof Inet6Address) == ipv6)
                .map(address -> ipv6 ? "[" + address.getHostAddress() + "]" : address.getHostAddress())
                .map(host -> "http://" + host + ":" + port)
                .distinct()
                .limit(MAX_ADDRESSES)
                .toList();
        return urls.size() > 1 ? urls : List.of();
    }
}
