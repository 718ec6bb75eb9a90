package io.github.distlock;

import java.io.DataInputStream;
import java.io.File;
import java.io.FileInputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.security.SecureRandom;

/**
 * Reads IDs from the kernel when they are needed. Clones of a process share the state and the buffers of the JDK's generators,
 * and would get the same hold for the same request ID.
 */
final class RandomIds {
    private RandomIds() {}

    /** Returns an ID from 1 to 2^63-1. */
    static String next() {
        return next(new File("/dev/urandom"));
    }

    static String next(File device) {
        return Long.toString(Math.max(read(device) >>> 1, 1));
    }

    private static long read(File device) {
        if (!device.isAbsolute()) { // Windows
            return seed();
        }
        // A descriptor that stayed open would fail a CRaC checkpoint, and a channel would fail in an interrupted thread.
        try (DataInputStream in = new DataInputStream(new FileInputStream(device))) {
            return in.readLong();
        } catch (IOException | SecurityException e) {
            return seed();
        }
    }

    /** Unlike a generator's output, a seed comes from the operating system. */
    private static long seed() {
        return ByteBuffer.wrap(new SecureRandom().generateSeed(Long.BYTES)).getLong();
    }
}
