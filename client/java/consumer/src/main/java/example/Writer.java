package example;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.distlock.Distlock;
import io.github.distlock.Hold;
import io.github.distlock.JdbcGuard;
import io.github.distlock.LockOptions;
import io.github.distlock.Pass;
import io.github.distlock.StalePassException;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.URLDecoder;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import org.postgresql.ds.PGSimpleDataSource;

/** Holds a lock, and makes one guarded write for each input line (a method and an amount). Its arguments are URL, NAME and JDBC_URL. */
public final class Writer {
    private static final JdbcGuard GUARD = JdbcGuard.postgresql();
    private static final PGSimpleDataSource DATABASE = new PGSimpleDataSource();

    public static void main(String[] args) throws Exception {
        String name = URLDecoder.decode(args[1], UTF_8); // the JVM decodes arguments by the locale
        DATABASE.setURL(args[2]);
        // Without the stream, the writer does not notice that its lock is broken, so the guard must refuse it.
        Hold hold = Distlock.builder(args[0]).unary(true).build().acquire(List.of(name, "second"), LockOptions.defaults().ttl(Duration.ofMinutes(2)));
        List<Pass> passes = List.of(hold.pass(name), hold.pass("second"));
        try (Connection connection = DATABASE.getConnection()) {
            execute(connection, GUARD.schema());
            mustFail("auto-commit", () -> GUARD.admit(connection, passes));
        }
        mustFail("has ended", () -> GUARD.write(DATABASE, passes, connection -> {
            connection.rollback();
            return pay(connection, "1000");
        }));
        mustFail("division by zero", () -> GUARD.write(DATABASE, passes, connection -> pay(connection, "1000") && pay(connection, "1/0")));

        System.out.println("holds");
        var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            try {
                write(line.split(" ")[0], line.split(" ")[1], passes);
                System.out.println("accepted");
            } catch (StalePassException e) {
                System.out.println("stale");
            }
        }
    }

    private static void write(String method, String amount, List<Pass> passes) throws SQLException {
        if (method.equals("write")) {
            GUARD.write(DATABASE, passes, connection -> pay(connection, amount));
            return;
        }
        try (Connection connection = DATABASE.getConnection()) {
            connection.setAutoCommit(false);
            JdbcGuard.Admission admission = GUARD.admit(connection, passes.subList(0, 1));
            pay(connection, amount);
            admission.confirm();
            connection.commit();
        }
    }

    private static boolean pay(Connection connection, String amount) throws SQLException {
        execute(connection, "UPDATE accounts SET balance = balance + " + amount + " WHERE id = 1");
        return true;
    }

    private static void execute(Connection connection, String sql) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            statement.execute(sql);
        }
    }

    private static void mustFail(String message, Callable<?> mistake) throws Exception {
        try {
            mistake.call();
        } catch (SQLException e) {
            if (e.getMessage().contains(message)) {
                return;
            }
            throw e;
        }
        throw new AssertionError("no failure, want " + message);
    }
}
