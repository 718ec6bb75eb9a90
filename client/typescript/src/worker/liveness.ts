// Detects a server that has stopped, or whose packets get lost, although its connections stay open.

import { now } from "../clock.js";
import { type AdaptiveTimeout, Silence } from "./silence.js";

/** A stream, or the HTTP connections to one server. */
export interface Monitored {
  isWaiting(): boolean;
  isConnected(): boolean;
  /** Sends a health check, unless one is pending. */
  probe(): void;
  /** Called one tick before the timeout. */
  probeStandbys(): void;
  /** Called at the timeout. */
  leaveSilent(): void;
}

/** Takes the steps of a Silence while calls wait. A late timer is one tick, so a thread that runs late does not blame the server. */
export class Liveness {
  lastHeard = -Infinity;
  readonly #silence: Silence;
  readonly #monitored: Monitored;
  #running = false;
  #heardThisTick = false;

  constructor(adaptiveTimeout: AdaptiveTimeout, monitored: Monitored) {
    this.#silence = new Silence(adaptiveTimeout);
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
    this.#silence.restart();
    this.#schedule();
  }

  #schedule(): void {
    this.#heardThisTick = false;
    setTimeout(() => this.#tick(), Math.ceil(this.#silence.adaptiveTimeout.circumstances.tickInterval));
  }

  #tick(): void {
    const monitored = this.#monitored;
    this.#running = monitored.isWaiting();
    if (!this.#running) return;
    const heard = this.#heardThisTick;
    this.#schedule();
    if (heard) return this.#silence.restart();
    const step = this.#silence.tick(monitored.isConnected());
    if (step !== "wait") monitored.probe();
    if (step === "probe-all") monitored.probeStandbys();
    if (step === "switch") monitored.leaveSilent();
  }
}
