/** A table is copied once it has had this many more deletions than it has entries. */
const DELETIONS_PER_COPY = 128;

/**
 * A Map for entries that come and go quickly. V8 replaces a Map's storage as entries turn over. If the Map is long-lived, the discarded storage
 * keeps its values, and all that they refer to, alive until a full collection. A table avoids that by moving to a new Map now and then.
 */
export class Table<V> {
  #entries = new Map<number, V>();
  #deletions = 0;

  get size(): number {
    return this.#entries.size;
  }

  get(id: number): V | undefined {
    return this.#entries.get(id);
  }

  set(id: number, value: V): void {
    this.#entries.set(id, value);
  }

  delete(id: number): void {
    this.#entries.delete(id);
    this.#deletions++;
    if (this.#deletions < this.#entries.size + DELETIONS_PER_COPY) return;
    this.#entries = new Map(this.#entries);
    this.#deletions = 0;
  }

  *values(): Generator<V> {
    for (const [, value] of this) yield value;
  }

  /** Skips the entries that are added or deleted during the iteration. */
  *[Symbol.iterator](): Generator<[number, V]> {
    for (const id of [...this.#entries.keys()]) {
      if (this.#entries.has(id)) yield [id, this.#entries.get(id) as V];
    }
  }
}
