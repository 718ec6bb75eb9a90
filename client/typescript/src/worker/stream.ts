// The Multiplex stream on a WebSocket, which batches operations and pushes losses and recalls.

import { now } from "../clock.js";
import type { Cause } from "../info.js";
import { Table } from "../table.js";
import { type Failure, fromFailure, noResponse, parseObject, Transient } from "./failure.js";
import { Liveness } from "./liveness.js";
import type { Incoming, Outgoing } from "./request.js";
import { type AdaptiveTimeout, MAX_ADAPTIVE_TIMEOUT } from "./silence.js";

/** The size limits in UTF-16 code units, each of which takes up to three bytes. An oversized message would end the stream. */
const MAX_OPERATION = 40_000;
const MAX_MESSAGE = 80_000;
/** How many lease or request IDs fit into one operation. */
export const MAX_STREAMED_IDS = 1500;
/** The longest delay that a timer supports. */
const MAX_TIMER = 2 ** 31 - 1;

/** The failures that every later operation would meet too. A member that cannot relay the stream may still forward HTTP requests. */
const NEEDS_NEW_CONNECTION = ["NOT_LEADER", "CERTIFICATE_EXPIRED"];

/** The reason when a working server has ended a stream, as for an expired token. */
export const STREAM_REJECTED = "STREAM_REJECTED";

/** The operation for each path. Breaks and recalls are missing, because the end of a stream would leave their outcome unknown. */
export const OPERATIONS: Partial<Record<string, string>> = {
  "locks/acquire": "acquire",
  "locks/release": "release",
  "locks/abandon": "abandon",
  "locks/check-token": "checkToken",
  "locks/set-metadata": "setMetadata",
  "leases/grant": "grant",
  "leases/keep-alive": "keepAlive",
  "leases/revoke": "revoke",
};

export interface Pushes {
  /** A loss has the token 0 if the lease itself has ended. */
  losses?: { leaseId: number; token: number; cause: Cause | ""; by: string; reason: string }[];
  recalls?: { leaseId: number }[];
}

interface Message extends Pushes {
  answers?: { id: number; failure?: Failure; [operation: string]: unknown }[];
  clusterId?: string;
}

/** The members of a WebSocket that a stream uses. */
export interface Socket {
  on(event: "open" | "close" | "error", listener: () => void): unknown;
  on(event: "message", listener: (data: Buffer) => void): unknown;
  send(text: string): void;
  terminate(): void;
}

export interface StreamEvents {
  /** The stream has passed its probe, or has responded after a silence. */
  ready(): void;
  /** Called one tick before the silence timeout. */
  probeStandbys(): void;
  silent(failure: Transient): void;
  ended(failure: Transient): void;
  pushed(pushes: Pushes, clusterId: string): void;
}

interface Pending {
  operation: string;
  outlastsSilence: boolean;
  settle(error?: Error, body?: unknown): void;
}

/** One socket. It accepts operations once it has answered an empty renewal, which shows that it leads to a leader. */
export class Stream {
  state: "opening" | "ready" | "silent" | "retired" | "ended" = "opening";
  readonly liveness: Liveness;
  readonly #socket: Socket;
  readonly #adaptiveTimeout: AdaptiveTimeout;
  readonly #events: StreamEvents;
  readonly #pending = new Table<Pending>();
  #lastId = 0;
  #batch = "";
  /** The pending health check. */
  #probe?: { id: number; sent: number };
  /** Ends a stream that stays opening or silent. */
  #expiry?: NodeJS.Timeout;

  constructor(
    socket: Socket,
    /** The cluster that the stream was opened for, or else the one that it has reported. */
    public clusterId: string,
    adaptiveTimeout: AdaptiveTimeout,
    events: StreamEvents,
  ) {
    this.#socket = socket;
    this.#adaptiveTimeout = adaptiveTimeout;
    this.#events = events;
    this.liveness = new Liveness(adaptiveTimeout, {
      isWaiting: () => this.#pending.size > 0 && !this.#expiry,
      isConnected: () => true,
      probe: () => this.#sendProbe(),
      probeStandbys: () => events.probeStandbys(),
      leaveSilent: () => this.#leaveSilent(),
    });
    this.#startExpiry();
    socket.on("open", () => this.#sendProbe());
    socket.on("message", (data) => this.#receive(data.toString()));
    for (const event of ["error", "close"] as const) socket.on(event, () => this.#end(new Transient("the connection was lost")));
  }

  /** Queues an operation. It returns undefined if the request is too large. */
  send<T>({ path, fields, timeout, signal, outlastsSilence = false }: Outgoing): Promise<Incoming<T>> | undefined {
    const json = JSON.stringify(fields);
    if (json.length > MAX_OPERATION) return undefined;
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const operation = OPERATIONS[path] as string;
      const id = this.#enqueue(operation, json);
      const sent = now();
      const settle = (error?: Error, body?: unknown): void => {
        this.#pending.delete(id);
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
        if (error) reject(error);
        else resolve({ body: body as T, clusterId: this.clusterId, streamed: true });
      };
      const abort = (): void => this.#cancel(id, signal?.reason as Error);
      const timer = timeout <= MAX_TIMER ? setTimeout(() => this.#cancel(id, noResponse(sent)), timeout) : undefined;
      signal?.addEventListener("abort", abort);
      this.#pending.set(id, { operation, outlastsSilence, settle });
      this.liveness.start();
    });
  }

  /** Ends the stream once its pending operations are done. */
  retire(): void {
    if (this.state === "ended") return;
    this.state = "retired";
    this.#endIfDrained();
  }

  #endIfDrained(): void {
    if (this.state === "retired" && this.#pending.size === 0) this.#end(new Transient("the stream was retired"));
  }

  #enqueue(operation: string, json: string): number {
    if (this.#batch.length + json.length > MAX_MESSAGE) this.#flush();
    if (this.#batch === "") setImmediate(() => this.#flush());
    else this.#batch += ",";
    this.#batch += `{"id":${++this.#lastId},"${operation}":${json}}`;
    return this.#lastId;
  }

  #flush(): void {
    if (this.#batch !== "" && this.state !== "ended") this.#socket.send(`{"operations":[${this.#batch}]}`);
    this.#batch = "";
  }

  #cancel(id: number, error: Error): void {
    const pending = this.#pending.get(id);
    if (pending?.operation === "acquire") this.#enqueue("cancel", `{"id":${id}}`);
    pending?.settle(error);
    this.#endIfDrained();
  }

  #sendProbe(): void {
    this.#probe ??= { id: this.#enqueue("keepAlive", "{}"), sent: now() };
  }

  #startExpiry(): void {
    this.#expiry = setTimeout(() => this.#end(noResponse()), MAX_ADAPTIVE_TIMEOUT);
  }

  /** Fails the pending operations, but keeps the socket in case the server responds after all. */
  #leaveSilent(): void {
    const failure = noResponse(this.liveness.lastHeard);
    this.#startExpiry();
    if (this.state === "ready") {
      this.state = "silent";
      this.#events.silent(failure);
    }
    for (const [id, { outlastsSilence }] of this.#pending) if (!outlastsSilence) this.#cancel(id, failure);
  }

  #receive(text: string): void {
    const message = parseObject(text) as Message | undefined;
    if (this.state === "ended") return;
    if (!message) return this.#end(new Transient("the stream sent an invalid message"));
    this.liveness.heard();
    this.clusterId ||= message.clusterId ?? "";
    let works = this.state !== "opening";
    for (const answer of message.answers ?? []) {
      const { id, failure } = answer;
      const failedProbe = !works && id === this.#probe?.id;
      if (failure && (!id || failedProbe)) return this.#end(toStreamFailure(failure));
      if (id === this.#probe?.id) {
        this.#adaptiveTimeout.checked(now() - this.#probe.sent);
        this.#probe = undefined;
        works = true;
      }
      const pending = this.#pending.get(id);
      pending?.settle(failure && fromFailure(failure), answer[pending.operation]);
      if (failure && NEEDS_NEW_CONNECTION.includes(failure.reason)) return this.#end(toStreamFailure(failure));
    }
    if (message.losses?.length || message.recalls?.length) this.#events.pushed(message, this.clusterId);
    if (works) this.#resume();
    this.#endIfDrained();
  }

  #resume(): void {
    clearTimeout(this.#expiry);
    this.#expiry = undefined;
    if (this.state !== "opening" && this.state !== "silent") return;
    this.state = "ready";
    this.#events.ready();
  }

  #end(failure: Transient): void {
    if (this.state === "ended") return;
    this.state = "ended";
    clearTimeout(this.#expiry);
    this.#socket.terminate();
    this.#events.ended(failure);
    for (const pending of this.#pending.values()) pending.settle(failure);
  }
}

/** Converts the failure of a whole stream. It is never final or unsent, because any pending operation may have been executed. */
function toStreamFailure(failure: Failure): Transient {
  const error = fromFailure(failure);
  if (error instanceof Transient) return new Transient(error.message, { reason: error.reason, cluster: error.cluster });
  return new Transient(error.message, { reason: STREAM_REJECTED });
}
