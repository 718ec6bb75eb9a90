/**
 * A client for distlock's HTTP API. Create one with {@link io.github.distlock.Distlock#fromEnv}, and share it.
 *
 * <p>A service calls {@code acquire} in a {@code try} statement, and writes through a {@link io.github.distlock.JdbcGuard}. A scheduled job calls
 * {@code tryAcquire} and {@link io.github.distlock.Hold#runJob}. A leader calls {@code elect}, and workers that share items call {@code divide}.
 * {@link io.github.distlock.LockOptions} has the options of a lock. The calls that list, watch or break locks, or read their history, serve operators' tools.
 *
 * <p>A request takes this way through the package:
 *
 * <pre>
 * Distlock, Lease → Acquisition → Call → Servers → Endpoint
 * Hold → HoldState → LeaseState → Renewer, Cleanup → Servers → Endpoint
 * Watch → Observer → EventReader → Call → Servers → Endpoint → EventStream
 * </pre>
 *
 * <p>Callers block in their own threads, while daemon threads renew and release. One monitor per client, its {@code Session},
 * guards the state of all leases and holds, and is never held during I/O or a callback. The client also
 * never logs or interrupts a thread under it, because both run the application's code.
 *
 * <p>The client cannot stop a thread that is paused between checking a lock and using it. Only a guard at the resource, such as
 * {@link io.github.distlock.JdbcGuard}, rejects that thread's write.
 */
@NullMarked
package io.github.distlock;

import org.jspecify.annotations.NullMarked;
