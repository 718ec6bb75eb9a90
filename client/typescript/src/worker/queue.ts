/** A FIFO queue whose items are unique and can leave early. All operations take constant time. */
export class Queue<T> extends Set<T> {
  /** A new iterator would have to skip the deleted items. This one never ends, because shift stops at the last item. */
  readonly #head = this.values();

  shift(): T | undefined {
    if (this.size === 0) return undefined;
    const item = this.#head.next().value as T;
    this.delete(item);
    return item;
  }
}
