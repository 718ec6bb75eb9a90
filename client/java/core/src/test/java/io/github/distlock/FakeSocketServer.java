package io.github.distlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.distlock.testing.Await;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.security.MessageDigest;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;

/** A server whose WebSocket messages a test writes. It answers probes and health checks, and never responds to other requests. */
final class FakeSocketServer implements AutoCloseable {
    /** An operation, and the connection that has carried it. */
    record Operation(Connection connection, long id, String field, Json body) {
        void answer(String result) throws IOException {
            connection.send("{'answers': [{'id': " + id + ", '" + field + "': " + result + "}]}");
        }
    }

    final BlockingQueue<Operation> operations = new LinkedBlockingQueue<>();
    /** The request lines of ordinary requests, except the health checks that it answers. */
    final BlockingQueue<String> requests = new LinkedBlockingQueue<>();
    /** While this is set, it fails every new stream as a member without a leader does. */
    volatile boolean leaderless;
    /** Unless this is 0, it rejects all requests with this status, as a proxy does that passes on only the stream. */
    volatile int proxyStatus;
    /** While this is set, new handshakes get no response, and are listed among the requests. */
    volatile boolean stallsHandshakes;

    /** While this is set, health checks get no response either. */
    volatile boolean stallsChecks;

    private final ServerSocket listener = new ServerSocket(0, 100, InetAddress.getByName("127.0.0.1"));
    private final List<Socket> sockets = new CopyOnWriteArrayList<>();

    FakeSocketServer() throws IOException {
        new Background<>(() -> {
            while (true) {
                Socket socket = listener.accept();
                sockets.add(socket);
                new Background<>(new Connection(socket)::serve);
            }
        });
    }

    String url() {
        return "http://127.0.0.1:" + listener.getLocalPort();
    }

    /** Returns the next operation with this field, and skips the others. */
    Operation next(String field) throws InterruptedException {
        Operation operation = Await.next("the operation " + field, operations);
        return operation.field.equals(field) ? operation : next(field);
    }

    /** Returns the request line of the next ordinary request. */
    String nextRequest() throws InterruptedException {
        return Await.next("an ordinary request", requests);
    }

    @Override
    public void close() throws IOException {
        listener.close();
        for (Socket socket : sockets) {
            socket.close();
        }
    }

    /** One client connection. */
    final class Connection {
        final Map<String, String> headers = new HashMap<>();
        final Socket socket;
        /** While this is set, health checks get no answer. */
        volatile boolean silent;
        private final DataInputStream in;
        private final DataOutputStream out;

        Connection(Socket socket) throws IOException {
            this.socket = socket;
            socket.setTcpNoDelay(true);
            in = new DataInputStream(socket.getInputStream());
            out = new DataOutputStream(socket.getOutputStream());
        }

        /** Sends JSON that is written with single quotes. */
        synchronized void send(String message) throws IOException {
            out.write(0x81);
            if (message.length() < 126) {
                out.write(message.length());
            } else {
                out.write(126);
                out.writeShort(message.length());
            }
            out.write(message.replace('\'', '"').getBytes(UTF_8));
        }

        void awaitClosed() {
            Await.until("the client closes the connection", socket::isClosed);
        }

        private Void serve() throws Exception {
            String request = readHead();
            while (request.contains("who-am-i") && proxyStatus == 0 && !stallsChecks) {
                out.writeBytes("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}");
                request = readHead();
            }
            boolean isHandshake = request.contains("/v1/stream");
            if (!isHandshake && proxyStatus != 0) {
                in.skipNBytes(Long.parseLong(headers.getOrDefault("content-length", "0")));
                out.writeBytes("HTTP/1.1 " + proxyStatus + " No\r\nContent-Length: 0\r\n\r\n");
                requests.add(request);
                headers.clear();
                return serve();
            }
            if (!isHandshake || stallsHandshakes) {
                requests.add(request);
                return null;
            }
            byte[] digest = MessageDigest.getInstance("SHA-1").digest((headers.get("sec-websocket-key") + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11").getBytes(UTF_8));
            out.writeBytes("HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: "
                    + Base64.getEncoder().encodeToString(digest) + "\r\n\r\n");
            try (socket) {
                while (true) {
                    for (Json operation : Json.parse(readMessage()).objects("operations")) {
                        receive(operation);
                    }
                }
            }
        }

        private void receive(Json operation) throws IOException {
            String field = MultiplexStream.FIELDS.values().stream().filter(operation::has).findAny().orElse("cancel");
            var received = new Operation(this, operation.number("id"), field, operation.object(field));
            if (!field.equals("keepAlive") || received.body.has("recalls")) {
                operations.add(received);
            } else if (leaderless) {
                send("{'answers': [{'id': 0, 'failure': {'code': 14, 'reason': 'NOT_LEADER'}}]}");
            } else if (!silent) {
                received.answer("{}");
            }
        }

        @SuppressWarnings("deprecation") // the head is ASCII
        private String readHead() throws IOException {
            String request = in.readLine();
            for (String line = in.readLine(); !line.isEmpty(); line = in.readLine()) {
                headers.put(line.split(": ")[0].toLowerCase(Locale.ROOT), line.split(": ")[1]);
            }
            return request;
        }

        private String readMessage() throws IOException {
            boolean last = (in.readUnsignedByte() & 0x80) != 0;
            int length = in.readUnsignedByte() & 0x7f;
            byte[] payload = new byte[length == 126 ? in.readUnsignedShort() : length];
            byte[] mask = in.readNBytes(4);
            in.readFully(payload);
            for (int i = 0; i < payload.length; i++) {
                payload[i] ^= mask[i % 4];
            }
            return new String(payload, UTF_8) + (last ? "" : readMessage());
        }
    }
}
