// Shares a few connections among any number of waiting acquisitions, while there is no stream.
//
// A request keeps its position in the server's queue without an open call. So only the earliest
// waiters of each lock are parked on a connection. The others visit the server just long enough to
// join its queue, and then poll in batches until they are granted or it is their turn to park.

import { setTimeout as sleep } from "node:timers/promises";
import { Queue } from "./queue.js";

const MAX_PARKED = 24;
const MAX_VISITS = 12;
/** How long a visit waits for a response. Later visits are longer, which limits the rate of new connections. */
const FIRST_VISIT = 20;
const LATER_VISIT = 250;
const CANCEL_PAUSE = 20;

export interface Waiter {
  /** The first lock that it waits for. */
  readonly name: string;
  /** Called when the waiter gains or loses its connection. */
  interrupt(): void;
  /** Waits until the server has received the current attempt, which it may drop if the connection closes first. */
  confirm(): Promise<void>;
  /** Asks the server about a waiter without a connection. */
  poll(): Promise<void>;
}

/** The waiters for one lock in order of arrival, the earliest `parked` of which are parked. */
interface Line {
  waiters: Set<Waiter>;
  parked: number;
}

export class Waiters {
  readonly #lines = new Map<string, Line>();
  /** The lines in which no waiter is parked. */
  readonly #unserved = new Queue<Line>();
  readonly #parked = new Map<Waiter, Line>();
  readonly #visits = new Map<Waiter, { duration: number; timer?: NodeJS.Timeout }>();
  readonly #firstVisits = new Queue<Waiter>();
  readonly #laterVisits = new Queue<Waiter>();
  /** The waiters that have had a connection, and have none now. */
  readonly #detached = new Set<Waiter>();
  #pause?: NodeJS.Timeout;
  #polling = false;

  /** Reports whether a lock has no waiter yet, and a new one might have to wait for a connection. */
  isCrowdedOut(name: string): boolean {
    return this.#parked.size === MAX_PARKED && !this.#lines.has(name);
  }

  hasConnection(waiter: Waiter): boolean {
    return this.#parked.has(waiter) || this.#visits.has(waiter);
  }

  isVisiting(waiter: Waiter): boolean {
    return this.#visits.has(waiter);
  }

  /** Adds a waiter, unless it is present. */
  add(waiter: Waiter): void {
    const line = this.#lines.get(waiter.name) ?? { waiters: new Set(), parked: 0 };
    if (line.waiters.has(waiter)) return;
    this.#lines.set(waiter.name, line);
    line.waiters.add(waiter);
    if (line.parked === 0) this.#unserved.add(line);
    this.#firstVisits.add(waiter);
    this.#assignConnections();
  }

  /** Removes a waiter. Cancellations come in bursts, so the next waiter gets a canceled one's connection after a pause. */
  remove(waiter: Waiter, canceled = false): void {
    const line = this.#lines.get(waiter.name);
    if (!line?.waiters.delete(waiter)) return;
    if (this.#parked.delete(waiter)) line.parked--;
    this.#forget(waiter);
    if (line.waiters.size === 0) {
      this.#lines.delete(waiter.name);
      this.#unserved.delete(line);
    } else if (line.parked === 0) {
      this.#unserved.add(line);
    }
    clearTimeout(this.#pause);
    if (canceled) this.#pause = setTimeout(() => this.#assignConnections(), CANCEL_PAUSE);
    else this.#assignConnections();
  }

  /** Removes and interrupts all waiters, so that they move to the stream in their order. */
  interruptAll(): void {
    const waiters = [...this.#lines.values()].flatMap((line) => [...line.waiters]);
    for (const group of [this.#lines, this.#unserved, this.#parked]) group.clear();
    for (const waiter of waiters) {
      this.#forget(waiter);
      waiter.interrupt();
    }
  }

  /** Records that a waiter's request has been written to its connection. */
  sent(waiter: Waiter): void {
    const visit = this.#visits.get(waiter);
    if (visit) visit.timer ??= setTimeout(() => void this.#endVisit(waiter), visit.duration);
  }

  /** Schedules another visit for a waiter that may be missing from the server's queue. */
  revisit(waiter: Waiter): void {
    if (!this.#detached.has(waiter)) return;
    this.#laterVisits.add(waiter);
    this.#assignConnections();
  }

  async #endVisit(waiter: Waiter): Promise<void> {
    await waiter.confirm();
    if (!this.#visits.has(waiter)) return;
    this.#detach(waiter);
    this.#assignConnections();
  }

  #assignConnections(): void {
    if (this.#allParked()) return;
    if (this.#parked.size === MAX_PARKED && this.#unserved.size > 0) this.#unparkOne();
    while (this.#parked.size < MAX_PARKED && !this.#allParked()) {
      const line = this.#unserved.shift() ?? this.#servedLines().find(({ waiters, parked }) => waiters.size > parked);
      if (!line) break;
      this.#parkNext(line);
    }
    while (this.#visits.size < MAX_VISITS) {
      const duration = this.#firstVisits.size > 0 ? FIRST_VISIT : LATER_VISIT;
      const waiter = this.#firstVisits.shift() ?? this.#laterVisits.shift();
      if (!waiter) break;
      this.#detached.delete(waiter);
      this.#visits.set(waiter, { duration });
      waiter.interrupt();
    }
  }

  #allParked(): boolean {
    return this.#firstVisits.size + this.#visits.size + this.#detached.size === 0;
  }

  /** Returns the lines with parked waiters, starting with the one that has the fewest. */
  #servedLines(): Line[] {
    return [...new Set(this.#parked.values())].sort((a, b) => a.parked - b.parked);
  }

  #parkNext(line: Line): void {
    for (const waiter of line.waiters) {
      if (this.#parked.has(waiter)) continue;
      const connected = this.#visits.has(waiter);
      this.#forget(waiter);
      this.#parked.set(waiter, line);
      line.parked++;
      if (!connected) waiter.interrupt();
      return;
    }
  }

  /** Takes a connection from the line with the most, unless that is its only one. */
  #unparkOne(): void {
    const line = this.#servedLines().at(-1);
    const last = [...this.#parked.keys()].findLast((waiter) => this.#parked.get(waiter) === line);
    if (!line || !last || line.parked === 1) return;
    this.#parked.delete(last);
    line.parked--;
    this.#detach(last);
  }

  #detach(waiter: Waiter): void {
    this.#forget(waiter);
    this.#detached.add(waiter);
    waiter.interrupt();
    void this.#poll();
  }

  #forget(waiter: Waiter): void {
    clearTimeout(this.#visits.get(waiter)?.timer);
    for (const group of [this.#visits, this.#firstVisits, this.#laterVisits, this.#detached]) group.delete(waiter);
  }

  /** Polls at most 4,000 waiters a second. */
  async #poll(): Promise<void> {
    if (this.#polling) return;
    this.#polling = true;
    while (this.#detached.size > 0) {
      await sleep(100 + this.#detached.size / 4);
      await Promise.all([...this.#detached].map((waiter) => waiter.poll()));
    }
    this.#polling = false;
  }
}
