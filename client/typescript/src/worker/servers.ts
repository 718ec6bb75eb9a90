import { setTimeout as sleep } from "node:timers/promises";
import { now } from "../clock.js";
import { Credentials } from "../credentials.js";
import { ExhaustedError, LevelTooLowError, NotHeldError, UnavailableError } from "../errors.js";
import type { Config } from "../messages.js";
import { Backoff } from "./backoff.js";
import { Endpoint, type Lane } from "./endpoint.js";
import { isDefinite, NoRoomError, Transient } from "./failure.js";
import { Pool } from "./pool.js";

/** Milliseconds for one attempt of a call that does not block. */
export const ATTEMPT_TIMEOUT = 5000;
/** An upper bound for one attempt of a wait. An acquisition replaces its attempts sooner. */
const WAIT_ATTEMPT_TIMEOUT = 60_000;
/** How long a call waits for the cluster's level to rise. */
const LEVEL_TIMEOUT = 10_000;
/** How long no server may respond before a waiting acquisition warns. */
const SILENCE_WARNING = 3000;
/** The connections for calls that do not wait, and again for cleanup. */
const POOL_SIZE = 16;

/** A cluster's identity. Lease IDs and tokens mean something else in any other cluster. */
export interface Cluster {
  /** "" until a response reports it. In-memory servers have none. */
  id: string;
}

export interface Reply<T> {
  body: T;
  /** When the successful attempt was sent. */
  sent: number;
  /** The cluster that it was sent to. */
  cluster: Cluster;
}

export interface AttemptOptions {
  signal?: AbortSignal;
  lane?: Lane;
  onSent?: () => void;
  /** The cluster that issued the request's lease IDs and tokens, which are never sent to another. */
  cluster?: Cluster;
}

export interface RetryOptions extends AttemptOptions {
  deadline: number;
  /** Forbids a retry once a server may have executed the request. */
  once?: boolean;
  /** Records whether any attempt may have had an effect. It can span several calls. */
  progress?: { delivered: boolean };
  /** Continues the pauses of an earlier call. */
  backoff?: Backoff;
}

/** The cluster's members: retries, failover and the cluster ID. */
export class Servers {
  cluster: Cluster = { id: "" };
  readonly #endpoints: Endpoint[];
  readonly #onClusterChange: (previous: string) => void;
  /** Why each endpoint failed, until it responds again. */
  readonly #failures = new Map<Endpoint, string>();
  readonly #pools: Partial<Record<Lane, Pool>> = { call: new Pool(POOL_SIZE), cleanup: new Pool(POOL_SIZE) };
  #index = 0;
  /** Set from the first failure without a server's response until the next response. */
  #silence?: { since: number; reported: boolean };

  constructor(config: Config, onClusterChange: (previous: string) => void, onTokenExpiring?: (message: string) => void) {
    const credentials = new Credentials(config, onTokenExpiring);
    this.#endpoints = config.endpoints.map((url) => new Endpoint(url, credentials));
    this.#onClusterChange = onClusterChange;
  }

  get current(): Endpoint {
    return this.#endpoints[this.#index] as Endpoint;
  }

  /** Moves on from an endpoint that failed. Every member forwards to the leader, so any other will do. */
  failed(endpoint: Endpoint, failure: Transient): void {
    if (failure.reason === "SUPERSEDED") return; // the endpoint has a newer attempt
    this.#failures.set(endpoint, failure.message);
    if (failure.reason) this.#silence = undefined;
    else this.#silence ??= { since: now(), reported: false };
    // A connection keeps the certificate that it was opened with.
    if (failure.silent || failure.reason === "CERTIFICATE_EXPIRED") endpoint.closeIdle(failure.silentSince);
    if (endpoint === this.current && failure.reason !== "OTHER_CLUSTER") this.#index = (this.#index + 1) % this.#endpoints.length;
  }

  /** Returns an error that lists why the endpoints failed. */
  unavailable(summary = "no server responded in time"): UnavailableError {
    const reasons = [...this.#failures].map(([endpoint, message]) => `${endpoint.url}: ${message}`);
    return new UnavailableError(`${summary}: ${reasons.join("; ") || `${this.current.url}: no response`}`, "UNAVAILABLE");
  }

  /** Returns a warning's message, once, if no server has responded for a few seconds. */
  reportSilence(): string | undefined {
    const silence = this.#silence;
    if (!silence || silence.reported || now() - silence.since < SILENCE_WARNING) return undefined;
    silence.reported = true;
    return this.unavailable("waiting for a server").message;
  }

  /** Makes one attempt at the current endpoint. */
  async attempt<T>(path: string, fields: object, timeout: number, options: AttemptOptions): Promise<Reply<T>> {
    const { cluster, current } = this;
    if (options.cluster && options.cluster !== cluster) throw new NotHeldError("a different cluster responded, in which this lease or token means nothing", "OTHER_CLUSTER");
    const sent = now();
    const clusterId = path === "cluster/status" ? "" : cluster.id; // any cluster may report its status
    const { lane = "call", signal, onSent } = options;
    try {
      const response = await current.send<T>({ path, fields, clusterId, timeout, lane, signal, onSent });
      this.#failures.delete(current);
      this.#silence = undefined;
      this.#observe(cluster, response.clusterId);
      return { body: response.body, sent, cluster };
    } catch (error) {
      if (error instanceof Transient) {
        this.#observe(cluster, error.cluster);
        this.failed(current, error);
      } else if (isDefinite(error)) {
        this.#silence = undefined;
      }
      throw error;
    }
  }

  /** Retries a call until a server answers it. `fields` returns the request just before each attempt. */
  async call<T>(path: string, fields: () => object, options: RetryOptions): Promise<Reply<T>> {
    const { deadline, signal, progress = { delivered: false }, backoff = new Backoff() } = options;
    const pool = this.#pools[options.lane ?? "call"];
    const unusable = new Set<Endpoint>();
    let levelDeadline = Infinity;
    for (;;) {
      signal?.throwIfAborted();
      const admitted = await (pool?.take(deadline, signal) ?? true);
      if (!admitted) throw signal?.aborted ? signal.reason : this.unavailable();
      const [endpoint, started, delivered] = [this.current, now(), progress.delivered];
      const timeout = Math.min(Math.max(deadline - started, 1), options.lane === "wait" ? WAIT_ATTEMPT_TIMEOUT : ATTEMPT_TIMEOUT);
      progress.delivered = true;
      let tooLow: Transient | undefined;
      try {
        return await this.attempt<T>(path, fields(), timeout, options);
      } catch (error) {
        // An overloaded server rejects a retry without checking whether it has the request already.
        const overloaded = delivered && error instanceof ExhaustedError && error.reason === "RESOURCE_EXHAUSTED" && !error.problem?.field;
        if (error instanceof Transient) {
          // A deposed leader returns an error to its waiters, but they stay queued.
          if (error.unsent && !(options.lane === "wait" && error.reason)) progress.delivered = delivered;
          if (error.permanent) unusable.add(endpoint);
          else unusable.delete(endpoint);
          if (error.reason === "LEVEL_TOO_LOW") tooLow = error;
        } else if (error instanceof NoRoomError && options.lane === "wait") {
          progress.delivered = delivered;
        } else if (!overloaded) {
          throw error;
        }
      } finally {
        pool?.give();
      }
      if (options.once && progress.delivered) {
        throw new UnavailableError("the outcome is unknown, and a retry could affect the next holder; inspect the lock, then retry with its token", "OUTCOME_UNKNOWN");
      }
      if (unusable.size === this.#endpoints.length) throw this.unavailable("no connection is possible");
      const stayed = this.current === endpoint;
      const pause = backoff.nextPause(stayed ? 1 : this.#endpoints.length, options.lane === "wait" ? now() - started : 0);
      await sleep(Math.max(Math.min(pause, deadline - now()), 1), undefined, { signal }).catch(() => signal?.throwIfAborted());
      levelDeadline = tooLow ? Math.min(levelDeadline, deadline, started + LEVEL_TIMEOUT) : Infinity;
      if (tooLow && now() + 1 >= levelDeadline) throw new LevelTooLowError(tooLow.message, tooLow.reason);
      if (now() + 1 >= deadline) throw this.unavailable();
    }
  }

  /** Records that the cluster with this ID responded to a request that was sent to `cluster`. */
  #observe(cluster: Cluster, id: string): void {
    if (!id || cluster !== this.cluster) return;
    cluster.id ||= id;
    if (cluster.id === id) return;
    this.cluster = { id };
    this.#onClusterChange(cluster.id);
  }
}
