package io.github.distlock.testing;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.FutureTask;

/** A route to a server that can be partitioned. */
public final class TcpProxy implements AutoCloseable {
    private final ServerSocket listener = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
    private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();
    private volatile boolean partitioned;

    public TcpProxy(TestServer server) throws IOException {
        background(() -> {
            while (true) {
                Socket client = listener.accept();
                Socket upstream = new Socket("127.0.0.1", server.port());
                sockets.addAll(List.of(client, upstream));
                background(() -> copy(client, upstream));
                background(() -> copy(upstream, client));
            }
        });
    }

    public String url() {
        return "http://127.0.0.1:" + listener.getLocalPort();
    }

    /** Returns how many connections it has accepted. */
    public int connections() {
        return sockets.size() / 2;
    }

    /** Drops all traffic, but leaves the connections open. */
    public void partition() {
        partitioned = true;
    }

    /** Ends a partition, and closes the connections that it has damaged. */
    public void heal() throws IOException {
        partitioned = false;
        closeSockets();
    }

    @Override
    public void close() throws IOException {
        listener.close();
        closeSockets();
    }

    private void closeSockets() throws IOException {
        for (Socket socket : sockets) {
            socket.close();
        }
    }

    private Void copy(Socket from, Socket to) throws IOException {
        try (from; to) {
            to.setTcpNoDelay(true);
            byte[] buffer = new byte[8192];
            for (int n = from.getInputStream().read(buffer); n >= 0; n = from.getInputStream().read(buffer)) {
                if (!partitioned) {
                    to.getOutputStream().write(buffer, 0, n);
                }
            }
        }
        return null;
    }

    /** Runs a task until its socket closes. */
    private static void background(Callable<Void> task) {
        Thread thread = new Thread(new FutureTask<>(task));
        thread.setDaemon(true);
        thread.start();
    }
}
