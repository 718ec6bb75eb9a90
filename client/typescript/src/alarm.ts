import { clearInterval, clearTimeout, setInterval, setTimeout } from "node:timers";
import { clockOffset, now } from "./clock.js";
import { Table } from "./table.js";

/** The longest delay that a timer supports. */
const MAX_DELAY = 2 ** 31 - 1;
const SUSPEND_CHECK_INTERVAL = 1000;

/** A timer on the lease clock, which counts suspend. It does not keep its thread alive. */
export class Alarm {
  static readonly #armed = new Table<Alarm>();
  static #lastId = 0;
  static #suspendCheck?: NodeJS.Timeout;

  readonly #id = ++Alarm.#lastId;
  readonly #callback: () => void;
  #timer?: NodeJS.Timeout;
  #time = Infinity;

  constructor(callback: () => void) {
    this.#callback = callback;
  }

  /** Replaces the alarm's time. Infinity clears it. */
  set(time: number): void {
    if (time === this.#time) return;
    this.clear();
    if (time === Infinity) return;
    this.#time = time;
    this.#timer = setTimeout(() => this.#fire(), Math.min(Math.max(Math.ceil(time - now()), 1), MAX_DELAY)).unref();
    Alarm.#armed.set(this.#id, this);
    Alarm.#suspendCheck ??= Alarm.#watchForSuspend();
  }

  clear(): void {
    if (this.#time === Infinity) return;
    clearTimeout(this.#timer);
    this.#time = Infinity;
    Alarm.#armed.delete(this.#id);
  }

  #fire(): void {
    const time = this.#time;
    this.clear();
    if (now() < time) this.set(time);
    else this.#callback();
  }

  /** Timers ignore suspend, so all alarms are reset after one. */
  static #watchForSuspend(): NodeJS.Timeout {
    let known = clockOffset();
    return setInterval(() => {
      const previous = known;
      known = clockOffset();
      const stale = known === previous ? [] : [...Alarm.#armed.values()];
      for (const alarm of stale) alarm.#fire();
      if (Alarm.#armed.size > 0) return;
      clearInterval(Alarm.#suspendCheck);
      Alarm.#suspendCheck = undefined;
    }, SUSPEND_CHECK_INTERVAL).unref();
  }
}
