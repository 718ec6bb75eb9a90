// Detects a server that has stopped, or whose packets get lost, although its connections stay open.

import { now } from "../clock.js";

/** The ticks in one silence timeout. */
const TICKS = 4;
/** A slow server may be silent for this multiple of its response time. */
const PATIENCE_FACTOR = 3;
/** The longest silence that any server is allowed, and how long a silent connection stays open. */
export const MAX_PATIENCE = 10_000;

/** How long a client lets its servers be silent. */
export class SilencePolicy {
  shortestTtl = Infinity;
  /** A server has gone silent since the last success, so much of a lease may be used up. */
  sawSilence = false;

  get timeout(): number {
    return Math.min(Math.max(this.shortestTtl / 8, 250), 1000);
  }
}

/** Extends the silence timeout of one server that has proved slow. */
export class Patience {
  #allowance = 0;

  constructor(readonly policy: SilencePolicy) {}

  /** Returns the server's timeout. Without `isConnected`, it includes a dial. */
  timeout(isConnected: boolean): number {
    const { sawSilence, timeout } = this.policy;
    return Math.max(sawSilence && !isConnected ? timeout / 2 : timeout, this.#allowance);
  }

  recordCheck(took: number): void {
    this.#allowance = Math.min(PATIENCE_FACTOR * took, MAX_PATIENCE);
  }

  recordRenewal(took: number): void {
    this.#allowance = Math.min(PATIENCE_FACTOR * took, this.#allowance);
  }

  /** Doubles the timeout of a server that may only be slow, but leaves time to renew on a new connection. */
  double(): void {
    const doubled = Math.min(2 * this.timeout(true), this.policy.shortestTtl / 4, MAX_PATIENCE);
    this.#allowance = Math.max(doubled, this.#allowance);
  }
}

/** A stream, or the HTTP connections to one server. */
export interface Monitored {
  isWaiting(): boolean;
  timeout(): number;
  /** Sends a health check, unless one is pending. It is called once half of the timeout has passed. */
  check(): void;
  /** Called one tick before the timeout. */
  suspect(): void;
  /** Called at the timeout. */
  giveUp(): void;
}

/** Measures silence while calls wait. It counts ticks, not time, so a thread that runs late does not blame the server. */
export class Liveness {
  lastHeard = -Infinity;
  readonly #policy: SilencePolicy;
  readonly #monitored: Monitored;
  #running = false;
  #heardThisTick = false;
  #quiet = 0;

  constructor(policy: SilencePolicy, monitored: Monitored) {
    this.#policy = policy;
    this.#monitored = monitored;
  }

  /** Records that something has arrived. */
  heard(): void {
    this.lastHeard = now();
    this.#heardThisTick = true;
  }

  /** Starts measuring, until no call waits. */
  start(): void {
    if (this.#running) return;
    this.#running = true;
    this.#quiet = 0;
    this.#schedule();
  }

  #schedule(): void {
    const length = Math.ceil(this.#policy.timeout / TICKS);
    this.#heardThisTick = false;
    setTimeout(() => this.#tick(length), length);
  }

  #tick(length: number): void {
    const monitored = this.#monitored;
    this.#running = monitored.isWaiting();
    if (!this.#running) return;
    this.#quiet = this.#heardThisTick ? 0 : this.#quiet + length;
    this.#schedule();
    const timeout = monitored.timeout();
    if (this.#quiet >= timeout / 2) monitored.check();
    if (this.#quiet >= timeout) {
      this.#quiet = 0;
      monitored.giveUp();
    } else if (this.#quiet + length >= timeout) {
      monitored.suspect();
    }
  }
}
