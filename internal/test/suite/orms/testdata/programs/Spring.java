import io.github.distlock.Distlock;
import io.github.distlock.Hold;
import io.github.distlock.LockOptions;
import io.github.distlock.Pass;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Scanner;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;

/** Runs the Spring snippet. */
@EnableTransactionManagement
public class Spring {
    public static class Payments {
        private final JdbcTemplate jdbc;

        public Payments(JdbcTemplate jdbc) {
            this.jdbc = jdbc;
        }

        // SNIPPET spring
    }

    public static void main(String[] args) throws InterruptedException {
        var source = new DriverManagerDataSource(System.getenv("JDBC_URL"));
        var context = new AnnotationConfigApplicationContext();
        context.registerBean(JdbcTemplate.class, () -> new JdbcTemplate(source));
        context.registerBean(JdbcTransactionManager.class, () -> new JdbcTransactionManager(source));
        context.register(Spring.class, Payments.class);
        context.refresh();

        Distlock client = Distlock.builder(System.getenv("DISTLOCK_URL")).unary(true).build();
        Hold lock = client.acquire("billing", LockOptions.defaults().shared().ttl(Duration.ofHours(1)));
        for (var input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
            try {
                context.getBean(Payments.class).pay(lock.pass());
                System.out.println("ok");
            } catch (DataAccessException error) {
                System.out.println(((SQLException) error.getCause()).getSQLState());
            }
        }
    }
}
