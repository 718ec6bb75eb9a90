import { now } from "./clock.js";

const CAUSES = ["unreachable", "recalled", "overdue"] as const;
/** One live deadline keeps its whole page in memory, so pages are small. */
const CELLS_PER_PAGE = 128;

/** Why a lock is lost if its deadline passes. */
export type DeadlineCause = (typeof CAUSES)[number];

/**
 * The time until which a lock or lease may be relied on, in memory that both threads share.
 *
 * One integer holds the time and, in its low two bits, the cause. The first thread to see that the
 * time has passed inverts the integer, so a late renewal cannot revive a lock that either thread
 * has reported as lost. A lock under an explicit lease ends at the earlier of its own and the lease's.
 */
export class Deadline {
  constructor(
    readonly page: BigInt64Array,
    private readonly cell: number,
  ) {}

  /** Returns the milliseconds left. Once it has returned 0, it always does. */
  remaining(): number {
    for (;;) {
      const value = Atomics.load(this.page, this.cell);
      if (value < 0n) return 0;
      const left = Number(value >> 2n) - now();
      if (left > 0) return left;
      Atomics.compareExchange(this.page, this.cell, value, ~value);
    }
  }

  /** Moves the deadline unless it has passed, and reports whether any time is left. Only the worker calls it. */
  move(time: number, cause: DeadlineCause): boolean {
    const value = Atomics.load(this.page, this.cell);
    if (this.remaining() === 0) return false;
    Atomics.compareExchange(this.page, this.cell, value, (BigInt(Math.floor(Math.min(time, Number.MAX_SAFE_INTEGER))) << 2n) | BigInt(CAUSES.indexOf(cause)));
    return this.remaining() > 0;
  }

  get cause(): DeadlineCause {
    const value = Atomics.load(this.page, this.cell);
    return CAUSES[Number((value < 0n ? ~value : value) & 3n)] ?? "unreachable";
  }

  /** Omits the page, which JSON cannot share. */
  toJSON(): number {
    return this.cell;
  }
}

/** Allocates deadlines in pages, because sharing memory with a thread is slow. It never reuses a cell, which the other thread may still read. */
export class DeadlineAllocator {
  #page: BigInt64Array = new BigInt64Array(0);
  #used = 0;

  allocate(): Deadline {
    if (this.#used === this.#page.length) {
      this.#page = new BigInt64Array(new SharedArrayBuffer(8 * CELLS_PER_PAGE)).fill(2n ** 62n);
      this.#used = 0;
    }
    return new Deadline(this.#page, this.#used++);
  }
}

/**
 * Returns the local deadline for a time span that the server promised to a request sent at `sent`.
 * The margin of one sixth covers clocks that are slewed by 8.3% in opposite directions.
 */
export function localDeadline(sent: number, span: number): number {
  return sent + (span * 5) / 6;
}
