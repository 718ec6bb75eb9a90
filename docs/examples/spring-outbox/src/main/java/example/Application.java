package example;

import io.github.distlock.Distlock;
import io.github.distlock.DivideOptions;
import io.github.distlock.spring.DividedWork;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

/** Divides the tenants of an outbox among the application's instances. */
@SpringBootApplication
public class Application {
    public static void main(String[] args) {
        SpringApplication.run(Application.class, args);
    }

    @Bean
    DividedWork relay(Distlock client, Outbox outbox) {
        return new DividedWork(client, "outbox", outbox::tenants, (tenant, hold) -> {
            while (!Thread.interrupted()) {
                hold.check();
                if (outbox.hasMessages(tenant)) {
                    outbox.publishNext(tenant, hold.pass());
                } else {
                    Thread.sleep(200);
                }
            }
        }, DivideOptions.defaults());
    }
}
