package example;

import io.github.distlock.Hold;
import io.github.distlock.JdbcGuard;
import io.github.distlock.Pass;
import io.github.distlock.StalePassException;
import io.github.distlock.shedlock.DistlockProvider;
import java.sql.SQLException;
import javax.sql.DataSource;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;

/** A scheduled job that writes a report, one page per second. */
@Component
public class Report {
    private static final Logger LOG = LoggerFactory.getLogger(Report.class);
    private static final int PAGES = 20;

    private final JdbcGuard guard = JdbcGuard.postgresql("distlock.distlock_fence");
    private final DataSource database;

    public Report(DataSource database) {
        this.database = database;
        // A real application does this in its migrations.
        new JdbcTemplate(database).batchUpdate(
                "CREATE SCHEMA IF NOT EXISTS distlock",
                guard.schema(),
                "CREATE TABLE IF NOT EXISTS report_pages (id bigserial, token bigint, page int)");
    }

    @Scheduled(fixedDelayString = "PT1S")
    @SchedulerLock(name = "report")
    public void run() throws Exception {
        Hold hold = DistlockProvider.currentHold();
        try {
            hold.runJob(() -> write(hold.pass())); // reports a failure, which ShedLock would hide from distlock
        } catch (StalePassException e) {
            LOG.warn("another run has taken over: {}", e.getMessage());
        }
    }

    private void write(Pass pass) throws SQLException, InterruptedException {
        for (int page = 1; page <= PAGES; page++) {
            Thread.sleep(1000); // stands for the work
            save(pass, page);
            LOG.info("token {} saved page {}", pass.token(), page);
        }
    }

    private void save(Pass pass, int page) throws SQLException {
        guard.write(database, pass, connection -> {
            try (var insert = connection.prepareStatement("INSERT INTO report_pages (token, page) VALUES (?, ?)")) {
                insert.setLong(1, pass.token());
                insert.setInt(2, page);
                return insert.executeUpdate();
            }
        });
    }
}
