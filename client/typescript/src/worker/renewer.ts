import { setTimeout as sleep } from "node:timers/promises";
import { now } from "../clock.js";
import type { Cause, Problem, Recall } from "../info.js";
import { jitter } from "./backoff.js";
import type { Endpoint } from "./endpoint.js";
import { Transient } from "./failure.js";
import { ATTEMPT_TIMEOUT, type Cluster, type Reply, type Servers } from "./servers.js";
import { RenewalWatch } from "./silence.js";
import { MAX_STREAMED_IDS } from "./stream.js";

/** The server's limit on IDs per call. */
const MAX_BATCH = 10_000;
/** For how long without a leader renewals are retried quickly, and how quickly. */
const ELECTION_TIME = 150;
const ELECTION_PAUSE = 40;
/** The longest that a renewal waits for others to join its batch while no batch is in flight. */
const MAX_GATHER_DELAY = 100;
/** The extra delay with one batch in flight. */
const BACKLOG_DELAY = 4;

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

/** A lease ID, or the request ID of a waiter. */
type Key = number | string;

interface Entry extends PromiseWithResolvers<Renewal<unknown>> {
  key: Key;
  cluster?: Cluster;
}

/** A key's latest renewal without a response. */
interface Unanswered {
  entry: Entry;
  endpoint: Endpoint;
  sent: number;
  /** When the first one was sent to that endpoint. */
  since: number;
}

interface Results {
  results: unknown[];
  requests: unknown[];
}

/** Returns how long a renewal waits for others to join its batch. That costs its lease at most 0.5% of the TTL. */
function gatherDelay(ttl: number): number {
  return Math.min(ttl / 200, MAX_GATHER_DELAY);
}

/**
 * Returns the extra wait that makes batches larger and fewer while the server is slow, because each may occupy a connection.
 * The square keeps it negligible for a healthy server, and steep for a backlog: 4 ms with one batch in flight, and 400 ms with ten.
 * The cap is an eighth of the ttl / 3 between two renewals, so a delayed renewal still has most of the TTL for retries.
 */
function backlogDelay(inFlight: number, ttl: number): number {
  return Math.min(BACKLOG_DELAY * inFlight ** 2, ttl / 24);
}

/** Combines renewals that are due at about the same time into one request. Callers pace their own retries. */
export class Renewer {
  readonly #servers: Servers;
  readonly #watch: RenewalWatch;
  readonly #unanswered = new Map<Key, Unanswered>();
  readonly #queue = new Map<Key, Entry>();
  /** How long the last successful renewal took. */
  #latency = 0;
  #inFlight = 0;
  #flushAt = Infinity;
  #timer?: NodeJS.Timeout;

  constructor(servers: Servers) {
    this.#servers = servers;
    this.#watch = new RenewalWatch(servers.circumstances);
  }

  /** An urgent renewal has a caller waiting for it. */
  renewLease(id: number, cluster: Cluster, ttl: number, urgent: boolean): Promise<Renewal<LeaseResult>> {
    return this.#enqueue(id, ttl, urgent, cluster) as Promise<Renewal<LeaseResult>>;
  }

  /** Renews the implicit lease of a request that has no grant yet. */
  renewRequest(requestId: string, ttl: number): Promise<Renewal<RequestResult>> {
    return this.#enqueue(requestId, ttl, false) as Promise<Renewal<RequestResult>>;
  }

  /** Stops waiting for the pending renewals, whose connection is lost or silent. They still count if they succeed. */
  forgetPending(): void {
    this.#unanswered.clear();
  }

  #enqueue(key: Key, ttl: number, urgent: boolean, cluster?: Cluster): Promise<Renewal<unknown>> {
    const servers = this.#servers;
    if (this.#watch.leave(servers.current, now(), ttl)) servers.failed(servers.current, new Transient("no response"));
    const delay = (urgent ? 0 : gatherDelay(ttl)) + backlogDelay(this.#inFlight, ttl);
    if (now() + delay < this.#flushAt) {
      this.#flushAt = now() + delay;
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => this.#flush(), delay);
    }
    const queued = this.#queue.get(key);
    if (queued && queued.cluster === cluster) return queued.promise;
    const entry: Entry = { key, cluster, ...Promise.withResolvers<Renewal<unknown>>() };
    this.#queue.set(key, entry);
    return entry.promise;
  }

  #flush(): void {
    const servers = this.#servers;
    const { cluster, current } = servers;
    const due: Entry[] = [];
    let oldest = Infinity;
    for (const entry of this.#queue.values()) {
      const earlier = this.#unanswered.get(entry.key);
      const isRepeat = earlier?.endpoint === current;
      if (entry.cluster && entry.cluster !== cluster) {
        entry.reject(new Transient("a different cluster responded"));
      } else if (isRepeat && current.lastHeard < earlier.sent) {
        entry.resolve(earlier.entry.promise); // it would only queue behind the earlier one
      } else {
        if (isRepeat) oldest = Math.min(oldest, earlier.since);
        due.push(entry);
      }
    }
    this.#queue.clear();
    this.#flushAt = Infinity;
    // The stream may be stuck behind other operations, so a renewal takes another route after half of the timeout.
    const unary = now() - oldest > servers.circumstances.timeout / 2;
    if (now() - oldest > this.#allowedDelay()) current.closeIdle(oldest);
    const size = !unary && servers.isStreaming ? MAX_STREAMED_IDS : MAX_BATCH;
    while (due.length > 0) void this.#send(due.splice(0, size), unary);
  }

  /**
   * How long a renewal may take before the idle connections are suspect. A health check proves nothing about them, because it uses only one.
   * Three times the last latency spares the connections to a server that is merely slow. A fifth of the TTL leaves time to open new ones.
   */
  #allowedDelay(): number {
    const { timeout, shortestTtl } = this.#servers.circumstances;
    return Math.max(timeout, Math.min(3 * this.#latency, shortestTtl / 5));
  }

  async #send(batch: Entry[], unary: boolean): Promise<void> {
    const leases = batch.filter(({ key }) => typeof key === "number");
    const requests = batch.filter(({ key }) => typeof key === "string");
    const fields = { leaseIds: leases.map(({ key }) => key), requestIds: requests.map(({ key }) => key), recalls: true };
    this.#inFlight++;
    try {
      const { body, sent } = await this.#call(batch, fields, unary);
      if (body.results?.length !== leases.length || body.requests?.length !== requests.length) throw new Transient("the response to a renewal is incomplete");
      for (const [i, entry] of leases.entries()) entry.resolve({ sent, result: body.results[i] });
      for (const [i, entry] of requests.entries()) entry.resolve({ sent, result: body.requests[i] });
      if (leases.length > 0) this.#servers.endpoints.afterRenewal(now() - sent);
    } catch (error) {
      for (const entry of batch) entry.reject(error);
    }
    this.#inFlight--;
    for (const entry of batch) if (this.#isLatest(entry)) this.#unanswered.delete(entry.key);
  }

  /** Sends a renewal, and repeats it only at an untried endpoint or during an election. */
  async #call(batch: Entry[], fields: object, unary: boolean): Promise<Reply<Results>> {
    const { cluster, endpoints } = this.#servers;
    for (;;) {
      const endpoint = endpoints.current;
      const sent = now();
      this.#watch.sent(endpoint, sent);
      for (const entry of batch) {
        const earlier = this.#unanswered.get(entry.key);
        this.#unanswered.set(entry.key, { entry, endpoint, sent, since: earlier?.endpoint === endpoint ? earlier.since : sent });
      }
      try {
        const reply = await this.#servers.attempt<Results>("leases/keep-alive", fields, ATTEMPT_TIMEOUT, { lane: "renewal", unary });
        this.#latency = now() - sent;
        this.#watch.renewed();
        for (const { adaptiveTimeout } of endpoints.endpoints) adaptiveTimeout.renewed(this.#latency);
        for (const { key } of batch) this.#unanswered.delete(key);
        return reply;
      } catch (error) {
        if (!(error instanceof Transient) || !batch.some((entry) => this.#isLatest(entry))) throw error;
        const hasAlternative = endpoints.current !== endpoint && !endpoints.hasFailed(endpoints.current);
        const isElecting = error.reason === "NOT_LEADER" && now() - endpoints.failingSince < ELECTION_TIME;
        if (!hasAlternative && !isElecting) throw error;
        if (!hasAlternative) await sleep(jitter(ELECTION_PAUSE));
        if (this.#servers.cluster !== cluster) throw error;
      }
    }
  }

  #isLatest(entry: Entry): boolean {
    return this.#unanswered.get(entry.key)?.entry === entry;
  }
}
