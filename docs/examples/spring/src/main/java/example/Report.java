package example;

import io.github.distlock.Hold;
import io.github.distlock.LockLostException;
import io.github.distlock.StalePassException;
import io.github.distlock.shedlock.DistlockProvider;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;

/** A scheduled job that writes a report, one page per second. */
@Component
public class Report {
    private static final Logger LOG = LoggerFactory.getLogger(Report.class);
    private static final int PAGES = 20;

    private final Pages pages;

    public Report(Pages pages) {
        this.pages = pages;
    }

    // Not @Transactional: the commit would come after runJob has recorded a success.
    @Scheduled(fixedDelayString = "PT1S")
    @SchedulerLock(name = "report")
    public void run() throws Exception {
        Hold hold = DistlockProvider.currentHold();
        try {
            hold.runJob(() -> write(hold)); // reports a failure, which ShedLock would hide from distlock
        } catch (StalePassException | LockLostException e) {
            LOG.warn("another run may have taken over: {}", e.getMessage());
        }
    }

    private void write(Hold hold) throws InterruptedException {
        for (int page = 1; page <= PAGES; page++) {
            Thread.sleep(1000); // stands for the work
            pages.save(hold, page);
            LOG.info("token {} saved page {}", hold.token(), page);
        }
    }
}
