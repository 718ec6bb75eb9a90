package io.github.distlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Clones of a process share its memory, so an ID must not come from there. */
class RandomIdsTest {
    @Test
    void eachIdIsReadFromANewlyOpenedDevice(@TempDir Path dir) throws IOException {
        Path device = dir.resolve("urandom");
        for (long[] randomAndId : new long[][] {{40, 20}, {0, 1}, {-1, Long.MAX_VALUE}}) {
            Files.write(device, ByteBuffer.allocate(64).putLong(randomAndId[0]).array());
            assertEquals(Long.toString(randomAndId[1]), RandomIds.next(device.toFile()));
        }
    }

    @Test
    void idsDifferWithoutTheDevice(@TempDir Path dir) {
        File missing = dir.resolve("missing").toFile();
        assertNotEquals(RandomIds.next(missing), RandomIds.next(missing));
    }

    @Test
    void interruptedThreadGetsIds() {
        Thread.currentThread().interrupt();
        assertNotEquals(RandomIds.next(), RandomIds.next());
        assertTrue(Thread.interrupted());
    }
}
