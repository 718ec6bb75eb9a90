package example;

import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.scheduling.annotation.EnableScheduling;

/** Runs {@link Report} on one instance at a time. The client and the lock provider are configured from application.yaml. */
@SpringBootApplication
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "1h")
public class Application {
    public static void main(String[] args) {
        SpringApplication.run(Application.class, args);
    }
}
