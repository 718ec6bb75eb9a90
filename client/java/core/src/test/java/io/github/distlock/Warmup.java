package io.github.distlock;

import io.github.distlock.testing.TcpProxy;
import io.github.distlock.testing.TestServer;
import java.io.IOException;

/** Runs the conformance program's usual commands, with and without a server, so that a class data archive includes what they load. */
final class Warmup {
    public static void main(String[] args) throws Exception {
        try (var server = new TestServer(); var route = new TcpProxy(server); var program = new ConformanceProgram(route.url(), false)) {
            run(program, "'ready'", "'acquire', 'ttl': 60, 'at_most': 0.5, 'wait': 0", "'lost'", "'grant', 'ttl': 60", "'acquire', 'under': 'a'",
                    "'acquire', 'ttl': 0.2, 'wait': 0.2", "'set', 'value': 'b'", "'release'", "'revoke'", "'acquire', 'ttl': 1, 'wait': 1");
            route.close();
            run(program, "'lost'", "'warned'");
        }
    }

    private static void run(ConformanceProgram program, String... commands) throws IOException {
        for (String command : commands) {
            program.run(ConformanceProgram.parse(("{'name': 'a', 'do': " + command + "}").replace('\'', '"')));
        }
    }
}
