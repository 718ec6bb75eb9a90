/** A ShedLock provider that keeps its locks in distlock. */
module io.github.distlock.shedlock {
    requires transitive io.github.distlock;
    requires transitive net.javacrumbs.shedlock.core;
    requires static org.jspecify;

    exports io.github.distlock.shedlock;
}
