// Polls the cluster's status every two seconds and keeps a few minutes of metric samples.

import { metrics, read } from './api.js';

const pollInterval = 2_000; // ms
const maxSamples = 150; // five minutes

export class Pulse {
  status = null; // the last known status
  health = null; // null if the caller may not see it
  failure = null;
  samples = []; // {at, commit, sync, grants}: mean latencies in ms and grants per second since the previous sample

  #last = null;
  #onUpdate;
  #isAdmin;

  /** onUpdate is called after each poll; isAdmin reports whether the caller has the admin verb. */
  constructor(onUpdate, isAdmin) {
    this.#onUpdate = onUpdate;
    this.#isAdmin = isAdmin;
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
    const [status, now, health] = await Promise.all([read('cluster/status'), metrics(), this.#isAdmin() ? read('cluster/health').catch(() => null) : null]);
    this.status = status;
    this.health = health;
    const at = Date.now();
    this.samples.push({ at, ...this.#since(now, at) });
    if (this.samples.length > maxSamples) this.samples.shift();
  }

  // Returns the histogram means and the grant rate since the previous poll.
  #since(now, at) {
    const before = this.#last;
    this.#last = { now, at };
    if (!before) return {};
    const delta = name => (now.get(name) ?? 0) - (before.now.get(name) ?? 0);
    const mean = name => delta(`${name}_count`) > 0 ? 1_000 * delta(`${name}_sum`) / delta(`${name}_count`) : undefined;
    let grants = 0;
    for (const name of now.keys()) if (name.startsWith('distlock_grants_total')) grants += delta(name);
    return { commit: mean('distlock_commit_seconds'), sync: mean('distlock_fsync_seconds'), grants: Math.max(1_000 * grants / (at - before.at), 0) };
  }
}
