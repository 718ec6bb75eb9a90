// Polls the cluster's status every two seconds and keeps a few minutes of metric samples.

import { metrics, read } from './api.js';

const pollInterval = 2_000; // ms
const maxSamples = 150; // five minutes

export class Pulse {
  status = null; // the last known status
  health = null; // null if the caller may not see it
  failure = null;
  samples = []; // {at, waiters, commit, sync, grants}: the last three are mean latencies in ms and a rate since the previous sample

  #last = null;
  #onUpdate;
  #isAdmin;

  /** onUpdate is called after each poll; isAdmin reports whether the caller has the admin verb. */
  constructor(onUpdate, isAdmin) {
    this.#onUpdate = onUpdate;
    this.#isAdmin = isAdmin;
  }

  /** Discards what the server has reported. */
  clear() {
    [this.status, this.health, this.samples, this.#last] = [null, null, [], null];
  }

  async run() {
    for (;;) {
      if (!document.hidden) {
        try {
          await this.#poll();
          this.failure = null;
        } catch (error) {
          this.failure = error;
        }
        this.#onUpdate();
      }
      await new Promise(done => { setTimeout(done, pollInterval); });
    }
  }

  async #poll() {
    const optional = request => request.catch(() => null); // a proxy may block /metrics, for example
    const [status, now, health] = await Promise.all([read('cluster/status'), optional(metrics()), this.#isAdmin() ? optional(read('cluster/health')) : null]);
    this.status = status;
    this.health = health;
    const at = Date.now();
    this.samples.push({ at, waiters: status.waiters, ...this.#since(now, status, at) });
    if (this.samples.length > maxSamples) this.samples.shift();
  }

  // Returns the histogram means and the grant rate since the previous poll.
  #since(now, status, at) {
    const before = this.#last;
    this.#last = { now, status, at };
    const sameProcess = before?.status.nodeId === status.nodeId && before.status.startedAt === status.startedAt;
    if (!sameProcess) return {}; // a restart resets the metrics, and can skip tokens
    const delta = name => now && before.now ? (now.get(name) ?? 0) - (before.now.get(name) ?? 0) : 0;
    const mean = name => delta(`${name}_count`) > 0 ? 1_000 * delta(`${name}_sum`) / delta(`${name}_count`) : undefined;
    const grants = status.lastToken - before.status.lastToken; // every member sees the tokens, but only the leader's metrics count grants
    return { commit: mean('distlock_commit_seconds'), sync: mean('distlock_fsync_seconds'), grants: Math.max(1_000 * grants / (at - before.at), 0) };
  }
}
