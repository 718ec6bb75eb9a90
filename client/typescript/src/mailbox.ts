// Carries messages from one thread to another in order. Shared memory is much cheaper than a port, and just as immediate,
// so a message still arrives if the sender then blocks its event loop. The port wakes the receiver, and carries what fits no slot.
//
// Both threads count the messages, and message n belongs to slot n modulo SLOTS. A message on the port leaves its slot
// empty, so the receiver stops there until the port has delivered it.

import type { MessagePort } from "node:worker_threads";

/** A power of two, so that the slots stay in sequence when the 32-bit count wraps around. */
export const SLOTS = 256;
export const SLOT_BYTES = 1024;

/** The header starts with each slot's length in bytes, which is 0 while the slot is empty. These are the indexes of its other fields. */
const RECEIVED_COUNT = SLOTS;
const WAKEUP_PENDING = SLOTS + 1;
const HEADER_LENGTH = SLOTS + 2;

/** The count starts just below its wrap-around, so that ordinary use tests it. */
const FIRST_COUNT = 2 ** 31 - 100;

/** One thread only sends, and the other only listens. A string must be valid Unicode, as JSON.stringify's results are. */
export class Mailbox<T extends object> {
  readonly #port: MessagePort;
  readonly #header: Int32Array;
  readonly #slots: Buffer;
  #count = FIRST_COUNT;

  /** The receiver passes the sender's memory. */
  constructor(
    port: MessagePort,
    readonly memory = new SharedArrayBuffer(4 * HEADER_LENGTH + SLOTS * SLOT_BYTES),
  ) {
    this.#port = port;
    this.#header = new Int32Array(memory, 0, HEADER_LENGTH);
    this.#slots = Buffer.from(memory, this.#header.byteLength);
    Atomics.store(this.#header, RECEIVED_COUNT, FIRST_COUNT);
  }

  /** Never blocks, even if the receiver is busy or dead. */
  send(message: string | T): void {
    if (typeof message === "string" && this.#fits(message)) this.#write(message);
    else this.#port.postMessage(message);
    this.#advance();
  }

  /** Passes the messages to `receive` in batches, each of at most SLOTS + 1. */
  listen(receive: (messages: (string | T)[]) => void): void {
    this.#port.on("message", (posted: string | T | null) => {
      if (posted === null) Atomics.store(this.#header, WAKEUP_PENDING, 0); // before the reads, so that a later write wakes this thread again
      const messages: (string | T)[] = this.#read();
      if (posted !== null) {
        this.#advance();
        messages.push(posted, ...this.#read());
      }
      Atomics.store(this.#header, RECEIVED_COUNT, this.#count); // after the reads, so that a busy sender cannot prolong them
      receive(messages);
    });
  }

  get #slot(): number {
    return this.#count & (SLOTS - 1);
  }

  #advance(): void {
    this.#count = (this.#count + 1) | 0;
  }

  #fits(text: string): boolean {
    const unread = (this.#count - Atomics.load(this.#header, RECEIVED_COUNT)) | 0;
    return unread < SLOTS && text !== "" && Buffer.byteLength(text) <= SLOT_BYTES;
  }

  #write(text: string): void {
    Atomics.store(this.#header, this.#slot, this.#slots.write(text, this.#slot * SLOT_BYTES, SLOT_BYTES));
    if (Atomics.exchange(this.#header, WAKEUP_PENDING, 1) === 0) this.#port.postMessage(null);
  }

  /** Empties the slots up to the first empty one. */
  #read(): string[] {
    const texts: string[] = [];
    for (;;) {
      const length = Atomics.exchange(this.#header, this.#slot, 0);
      if (length === 0) return texts;
      const start = this.#slot * SLOT_BYTES;
      texts.push(this.#slots.toString("utf8", start, start + length));
      this.#advance();
    }
  }
}
