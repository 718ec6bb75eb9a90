// Passes a lock's latest progress report to the worker through shared memory. A report therefore costs no message,
// and arrives even if the caller never yields to its event loop.
//
// The memory is a triple buffer, so neither thread ever waits. The writer and the reader each own one slot, and swap it
// atomically with the spare one.

const MAX_BYTES = 256;
const SLOTS = 3;

/** The header starts with each slot's length in bytes. This is the index of the field that names the spare slot. */
const SPARE = SLOTS;
const HEADER_LENGTH = SLOTS + 1;
/** A flag in that field: the spare slot has a report that the reader has not taken. */
const UNREAD = 4;

/** The spare slot is 0 at first, because new memory is zeroed. */
const FIRST_WRITER_SLOT = 1;
const FIRST_READER_SLOT = 2;

/** The caller's end. */
export class ProgressWriter {
  readonly memory = new SharedArrayBuffer(4 * HEADER_LENGTH + SLOTS * MAX_BYTES);
  readonly #header = new Int32Array(this.memory, 0, HEADER_LENGTH);
  readonly #slots = Buffer.from(this.memory, this.#header.byteLength);
  #slot = FIRST_WRITER_SLOT;

  /** Replaces the unread report. Buffer.write cuts it at a character boundary, and replaces lone surrogates. */
  write(text: string): void {
    this.#header[this.#slot] = this.#slots.write(asText(text).slice(0, MAX_BYTES), this.#slot * MAX_BYTES, MAX_BYTES);
    this.#slot = Atomics.exchange(this.#header, SPARE, this.#slot | UNREAD) & ~UNREAD;
  }
}

/** The worker's end. */
export class ProgressReader {
  readonly #header: Int32Array;
  readonly #slots: Buffer;
  #slot = FIRST_READER_SLOT;

  constructor(memory: SharedArrayBuffer) {
    this.#header = new Int32Array(memory, 0, HEADER_LENGTH);
    this.#slots = Buffer.from(memory, this.#header.byteLength);
  }

  /** Returns the latest report, or undefined if there was none since the last call. */
  take(): string | undefined {
    if ((Atomics.load(this.#header, SPARE) & UNREAD) === 0) return undefined;
    this.#slot = Atomics.exchange(this.#header, SPARE, this.#slot) & ~UNREAD;
    const start = this.#slot * MAX_BYTES;
    return this.#slots.toString("utf8", start, start + Atomics.load(this.#header, this.#slot));
  }
}

/** Accepts any value from untyped code, such as a row count, because a report must not fail the job. */
function asText(text?: string | null): string {
  try {
    return String(text ?? "");
  } catch {
    return "";
  }
}
