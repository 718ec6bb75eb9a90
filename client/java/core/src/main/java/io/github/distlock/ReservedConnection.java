package io.github.distlock;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Objects;
import java.util.stream.Collectors;
import javax.sql.DataSource;

/**
 * A connection that only one guarded write uses. Some data sources give every caller the same connection, on which a second write
 * would commit or roll back part of the first.
 */
final class ReservedConnection implements AutoCloseable {
    /** The names are those of pgJDBC's enum. */
    enum TransactionState { IDLE, OPEN, FAILED }

    /** The running writes of all guards, by the driver's connection. Its monitor also guards {@link #refused}. */
    private static final IdentityHashMap<Connection, ReservedConnection> RUNNING = new IdentityHashMap<>();

    private final Connection connection;
    private final Connection identity;

    /** The connections of refused writes. Closing one before this write ends could end its transaction. */
    private final List<Connection> refused = new ArrayList<>();

    private ReservedConnection(Connection connection) {
        this.connection = connection;
        identity = driverConnection(connection);
    }

    /** Gets a connection, and throws if another write is using it. */
    static ReservedConnection open(DataSource database, Collection<Pass> passes) throws SQLException {
        var reserved = new ReservedConnection(database.getConnection());
        synchronized (RUNNING) {
            ReservedConnection running = RUNNING.putIfAbsent(reserved.identity, reserved);
            if (running == null) {
                return reserved;
            }
            running.refused.add(reserved.connection);
        }
        throw refusal(passes, "the connection is in use by another write; use a connection pool, or call admit instead if the write is nested");
    }

    static DistlockException refusal(Collection<Pass> passes, String problem) {
        String resources = passes.stream().map(pass -> "\"" + pass.resource() + "\"").collect(Collectors.joining(", "));
        return new DistlockException("CONNECTION_IN_USE", "cannot write to " + resources + ": " + problem);
    }

    /** Returns the connection behind any wrappers. Spring's unwrap to themselves, but do not wrap the metadata. */
    private static Connection driverConnection(Connection connection) {
        try {
            return Objects.requireNonNullElse(connection.getMetaData().getConnection().unwrap(Connection.class), connection);
        } catch (SQLException | RuntimeException e) {
            return connection; // a wrapper need not support these methods
        }
    }

    Connection connection() {
        return connection;
    }

    /** Returns the state that pgJDBC reports. With another driver, or a pool that hides pgJDBC, only the auto-commit mode is known. */
    TransactionState transactionState() throws SQLException {
        try {
            return TransactionState.valueOf(String.valueOf(identity.getClass().getMethod("getTransactionState").invoke(identity)));
        } catch (ReflectiveOperationException | IllegalArgumentException e) {
            return connection.getAutoCommit() ? TransactionState.IDLE : TransactionState.OPEN;
        }
    }

    /** Ends the reservation before it closes the connection, which a pool may then reuse at once. */
    @Override
    public void close() throws SQLException {
        synchronized (RUNNING) {
            RUNNING.remove(identity);
        }
        for (Connection other : refused) {
            try {
                other.close();
            } catch (SQLException | RuntimeException ignored) {
                // The refused write has already failed, and this one may have committed.
            }
        }
        connection.close();
    }
}
