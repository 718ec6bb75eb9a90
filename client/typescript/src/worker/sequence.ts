/** The request IDs of an explicit lease, which are sequence numbers. */
export class RequestSequence {
  readonly #open = new Set<number>();
  #lowest = 1;
  #last = 0;

  /** Returns the fields that identify a new request. */
  open(): { requestId: string; lowestOpenRequestId: string } {
    this.#open.add(++this.#last);
    while (!this.#open.has(this.#lowest)) this.#lowest++;
    return { requestId: String(this.#last), lowestOpenRequestId: String(this.#lowest) };
  }

  /** Records that a request will not be sent again. */
  close(requestId: string): void {
    this.#open.delete(Number(requestId));
  }
}
