import { now } from "../clock.js";
import type { Cause, Problem, Recall } from "../info.js";
import type { Endpoint } from "./endpoint.js";
import { noResponse, Transient } from "./failure.js";
import { ATTEMPT_TIMEOUT, type Cluster, type Servers } from "./servers.js";

/** The server's limit on IDs per call. */
const MAX_BATCH = 10_000;

/** A recall or, with holdLimit, the approaching end of a maximum hold time. */
export interface RecallEntry extends Recall {
  token: number;
  revision: number;
  remaining?: string;
  holdLimit: boolean;
}

export interface Loss {
  token: number;
  cause: Cause | "";
  by: string;
  reason: string;
}

export interface LeaseResult {
  ttl?: string;
  problem?: Problem;
  lost: Loss[];
  lostCount: number;
  recalls: RecallEntry[];
}

export interface RequestResult {
  waiting: boolean;
  attached: boolean;
  problem?: Problem;
}

export interface Renewal<T> {
  sent: number;
  result: T;
}

interface Entry {
  /** A lease ID, or the request ID of a waiter. */
  key: number | string;
  ttl: number;
  cluster?: Cluster;
  resolve(renewal: Renewal<unknown>): void;
  reject(error: unknown): void;
}

/** Combines renewals that are due at about the same time into one request. Callers retry on their own. */
export class Renewer {
  readonly #servers: Servers;
  /** Where and when each key's oldest unanswered renewal was sent. */
  readonly #unanswered = new Map<Entry["key"], { endpoint: Endpoint; sent: number }>();
  /** How long the last successful renewal took. */
  #latency = 0;
  #queue: Entry[] = [];
  #inFlight = 0;
  #flushAt = Infinity;
  #timer?: NodeJS.Timeout;

  constructor(servers: Servers) {
    this.#servers = servers;
  }

  /** An urgent renewal has a caller waiting for it. */
  renewLease(id: number, cluster: Cluster, ttl: number, urgent: boolean): Promise<Renewal<LeaseResult>> {
    return this.#enqueue(id, ttl, urgent, cluster) as Promise<Renewal<LeaseResult>>;
  }

  /** Renews the implicit lease of a request that has no grant yet. */
  renewRequest(requestId: string, ttl: number): Promise<Renewal<RequestResult>> {
    return this.#enqueue(requestId, ttl, false) as Promise<Renewal<RequestResult>>;
  }

  #enqueue(key: Entry["key"], ttl: number, urgent: boolean, cluster?: Cluster): Promise<Renewal<unknown>> {
    // Batches grow while the server is slow, because each occupies a connection.
    const delay = (urgent ? 0 : Math.min(ttl / 200, 100)) + Math.min(4 * this.#inFlight ** 2, ttl / 24);
    if (now() + delay < this.#flushAt) {
      this.#flushAt = now() + delay;
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => this.#flush(), delay);
    }
    return new Promise((resolve, reject) => this.#queue.push({ key, ttl, cluster, resolve, reject }));
  }

  #flush(): void {
    const due: Entry[] = [];
    for (const entry of this.#queue) {
      if (entry.cluster && entry.cluster !== this.#servers.cluster) entry.reject(new Transient("a different cluster responded"));
      else due.push(entry);
    }
    this.#queue = [];
    this.#flushAt = Infinity;
    this.#leaveSilentEndpoints(due);
    while (due.length > 0) void this.#send(due.splice(0, MAX_BATCH));
  }

  /**
   * Makes a renewal go to the next endpoint, on a new connection, if an earlier one is overdue. A slow server gets
   * twice its last response time, up to a fifth of the TTL, which leaves time to renew elsewhere.
   */
  #leaveSilentEndpoints(due: Entry[]): void {
    const silent = new Set<Endpoint>();
    for (const { key, ttl } of due) {
      const earlier = this.#unanswered.get(key);
      if (!earlier || now() - earlier.sent < Math.min(2 * this.#latency, ttl / 5)) continue;
      silent.add(earlier.endpoint);
      this.#unanswered.delete(key);
    }
    for (const endpoint of silent) this.#servers.failed(endpoint, noResponse());
  }

  async #send(batch: Entry[]): Promise<void> {
    const leases = batch.filter(({ key }) => typeof key === "number");
    const requests = batch.filter(({ key }) => typeof key === "string");
    const fields = { leaseIds: leases.map(({ key }) => key), requestIds: requests.map(({ key }) => key), recalls: true };
    const attempt = { endpoint: this.#servers.current, sent: now() };
    for (const { key } of batch) if (!this.#unanswered.has(key)) this.#unanswered.set(key, attempt);
    this.#inFlight++;
    try {
      const { body, sent } = await this.#servers.attempt<{ results: unknown[]; requests: unknown[] }>("leases/keep-alive", fields, ATTEMPT_TIMEOUT, { lane: "renewal" });
      if (body.results?.length !== leases.length || body.requests?.length !== requests.length) throw new Transient("the response to a renewal is incomplete");
      this.#latency = now() - sent;
      for (const [i, entry] of leases.entries()) entry.resolve({ sent, result: body.results[i] });
      for (const [i, entry] of requests.entries()) entry.resolve({ sent, result: body.requests[i] });
    } catch (error) {
      for (const entry of batch) entry.reject(error);
    }
    this.#inFlight--;
    for (const { key } of batch) this.#unanswered.delete(key);
  }
}
