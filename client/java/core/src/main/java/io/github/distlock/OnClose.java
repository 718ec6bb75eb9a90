package io.github.distlock;

/** What happens to an open hold when its client or lease is closed. */
enum OnClose {
    /** The hold ends, and its lock is freed. */
    RELEASE,
    /** The hold continues until it is released. */
    KEEP,
    /** The holder sees a loss, so that it stops, but the lock is renewed until it is released. */
    DEPOSE
}
