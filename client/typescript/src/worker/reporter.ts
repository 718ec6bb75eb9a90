import { UnauthenticatedError } from "../errors.js";
import type { ProgressReader } from "../progress.js";
import { isDefinite } from "./failure.js";

/** The time before the first report, and between two reports. */
const INTERVAL = 5000;

/** Sends a hold's progress reports, from the first one until stop. It polls, so that the caller need not send further messages. */
export class Reporter {
  readonly #reports: ProgressReader;
  readonly #send: (text: string) => Promise<void>;
  /** The report that needs another attempt. */
  #failed?: string;
  #timer?: NodeJS.Timeout;
  #isStopped = false;

  constructor(reports: ProgressReader, send: (text: string) => Promise<void>) {
    this.#reports = reports;
    this.#send = send;
    this.#schedule();
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
  }

  #schedule(): void {
    if (!this.#isStopped) this.#timer = setTimeout(() => void this.#report(), INTERVAL);
  }

  async #report(): Promise<void> {
    const text = this.#reports.take() ?? this.#failed;
    this.#failed = undefined;
    try {
      if (text !== undefined) await this.#send(text);
    } catch (error) {
      // A rejected token may be replaced. The job learns of a loss from its lock.
      if (!isDefinite(error) || error instanceof UnauthenticatedError) this.#failed = text;
    }
    this.#schedule();
  }
}
