/**
 * A Map for entries that come and go quickly. V8 replaces a long-lived Map's storage as entries turn over, and the discarded storage
 * keeps its values, and all that they refer to, alive until a full collection. Here it keeps only an empty box.
 */
export class Table<V> {
  readonly #boxes = new Map<number, { value?: V }>();

  get size(): number {
    return this.#boxes.size;
  }

  get(id: number): V | undefined {
    return this.#boxes.get(id)?.value;
  }

  set(id: number, value: V): void {
    this.#boxes.set(id, { value });
  }

  delete(id: number): void {
    const box = this.#boxes.get(id);
    if (box) box.value = undefined;
    this.#boxes.delete(id);
  }

  *values(): Generator<V> {
    for (const { value } of this.#boxes.values()) yield value as V;
  }

  *[Symbol.iterator](): Generator<[number, V]> {
    for (const [id, { value }] of this.#boxes) yield [id, value as V];
  }
}
