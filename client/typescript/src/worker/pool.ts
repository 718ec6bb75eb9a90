import { Alarm } from "../alarm.js";
import type { Signal } from "./cancellation.js";
import { Queue } from "./queue.js";

/** Limits how many attempts are in flight, and so how many connections they open. */
export class Pool {
  readonly #queue = new Queue<() => void>();
  #free: number;

  constructor(size: number) {
    this.#free = size;
  }

  /** Waits for a slot. It returns false, without one, if the deadline passes or the signal aborts first. */
  take(deadline: number, signal?: Signal): true | Promise<boolean> {
    if (this.#free > 0) {
      this.#free--;
      return true;
    }
    return new Promise((resolve) => {
      const settle = (admitted: boolean): void => {
        this.#queue.delete(admit);
        signal?.removeEventListener("abort", refuse);
        timeout.clear();
        resolve(admitted);
      };
      const admit = (): void => settle(true);
      const refuse = (): void => settle(false);
      const timeout = new Alarm(refuse);
      timeout.set(deadline);
      signal?.addEventListener("abort", refuse);
      this.#queue.add(admit);
    });
  }

  give(): void {
    const admit = this.#queue.shift();
    if (admit) admit();
    else this.#free++;
  }
}
