package example;

import io.github.distlock.Hold;
import io.github.distlock.JdbcGuard;
import java.sql.Connection;
import java.util.List;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;

/** Stores the report's pages. It is a separate bean, because Spring ignores {@code @Transactional} when a bean calls itself. */
@Component
public class Pages {
    private final JdbcGuard guard = JdbcGuard.postgresql("distlock.distlock_fence");
    private final JdbcTemplate jdbc;

    public Pages(JdbcTemplate jdbc) {
        this.jdbc = jdbc;
        // A real application does this in its migrations.
        jdbc.batchUpdate(
                "CREATE SCHEMA IF NOT EXISTS distlock",
                guard.schema(),
                "CREATE TABLE IF NOT EXISTS report_pages (id bigserial, token bigint, page int)");
    }

    @Transactional
    public void save(Hold hold, int page) {
        jdbc.execute((Connection connection) -> {
            JdbcGuard.Admission admission = guard.admit(connection, List.of(hold.pass()));
            jdbc.update("INSERT INTO report_pages (token, page) VALUES (?, ?)", hold.token(), page);
            admission.confirm();
            hold.check(); // last, so that a known loss rolls the page back
            return null;
        });
    }
}
