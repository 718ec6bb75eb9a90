import { setMaxListeners } from "node:events";

/**
 * A controller whose signal calls `refresh` whenever its state is read. An ordinary signal changes
 * only when the event loop runs, so it would be out of date after the loop was blocked.
 * The signal is created on first use, because that is slow.
 */
export class RefreshingController {
  readonly #refresh: () => void;
  #controller?: AbortController;
  #reason?: () => unknown;

  constructor(refresh: () => void) {
    this.#refresh = refresh;
  }

  get signal(): AbortSignal {
    if (!this.#controller) {
      this.#controller = newController(this.#refresh);
      if (this.#reason) this.#controller.abort(this.#reason());
    }
    return this.#controller.signal;
  }

  abort(reason: unknown): void {
    this.abortLazily(() => reason);
  }

  /** Calls `reason` only once there is a signal. */
  abortLazily(reason: () => unknown): void {
    this.#reason ??= reason;
    this.#controller?.abort(reason());
  }
}

const READ = Symbol("read");

type RefreshingSignal = AbortSignal & { [READ](key: "aborted" | "reason"): unknown };

/** All signals share these functions, because V8 gives an object with its own accessors a slow layout. */
const OVERRIDES: PropertyDescriptorMap & ThisType<RefreshingSignal> = {
  aborted: {
    get() {
      return this[READ]("aborted");
    },
  },
  reason: {
    get() {
      return this[READ]("reason");
    },
  },
  throwIfAborted: {
    value() {
      if (this.aborted) throw this.reason;
    },
  },
};

function newController(refresh: () => void): AbortController {
  const controller = new AbortController();
  const { signal } = controller;
  setMaxListeners(0, signal); // a lock may cover any number of concurrent requests
  const read = (key: "aborted" | "reason"): unknown => {
    refresh();
    return Reflect.get(AbortSignal.prototype, key, signal);
  };
  Object.defineProperties(Object.defineProperty(signal, READ, { value: read }), OVERRIDES);
  return controller;
}

/** Reports whether an error is a signal's reason, or wraps it as Node's AbortError does. */
export function causedBy(error: unknown, signal: AbortSignal): boolean {
  return signal.aborted && (error === signal.reason || (error as Error | undefined)?.cause === signal.reason);
}
