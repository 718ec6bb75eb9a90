// Decides when one endpoint has a stream. Without one, calls are HTTP requests:
//
//   first call -> opening -> ready -> it ends or is retired -> the next call opens another
//                    |          |
//                    +----------+--> it fails -> HTTP requests -> a success and a pause -> opening
//
// So an old server, a full one, and a proxy that refuses upgrades need no handling of their own. If a proxy
// fails the HTTP requests too, each of them prompts another dial.

import { now } from "../clock.js";
import { DialLimit, MAX_DIAL_PAUSE, streamPause } from "./backoff.js";
import type { Signal } from "./cancellation.js";
import type { Transient } from "./failure.js";
import type { AdaptiveTimeout } from "./silence.js";
import { type Socket, Stream, STREAM_REJECTED, type StreamEvents } from "./stream.js";

/** A stream that ends sooner has failed, even if it passed its probe. */
const MIN_LIFETIME = 1000;
/** How long HTTP requests must work without a stream before the client warns. */
const FALLBACK_WARNING = 5000;
/** The reasons with which a server ends a stream when the leader changes. */
const LEADER_CHANGED = ["NOT_LEADER", "OUTCOME_UNKNOWN"];

export interface Dialer {
  token(): string | undefined;
  dial(token: string | undefined, clusterId: string): Socket;
}

export class Streamer {
  /** The cluster for which calls want a stream, or undefined if they have no use for one. */
  #wanted?: string;
  readonly #dialer: Dialer;
  readonly #adaptiveTimeout: AdaptiveTimeout;
  readonly #events: StreamEvents;
  #stream?: Stream;
  #token?: string;
  #hasCheckedToken = false;
  /** When calls stop waiting for the stream that is opening. */
  #awaitedUntil = -Infinity;
  /** Resumes those calls. */
  readonly #waiting = new Set<() => void>();
  #readySince = Infinity;
  /** The streams in a row that have failed. */
  #failures = 0;
  /** A stream has failed, and no HTTP request has succeeded since. */
  #needsSuccess = false;
  /** When HTTP requests began to work in place of a stream, and whether a stream has failed since. */
  #fallback?: { since: number; hasFailed: boolean };
  #pause?: NodeJS.Timeout;
  readonly #redials = new DialLimit(MAX_DIAL_PAUSE);

  /** `events` are those of the current stream, except for pushes, which any stream delivers. */
  constructor(dialer: Dialer, adaptiveTimeout: AdaptiveTimeout, events: StreamEvents) {
    this.#dialer = dialer;
    this.#adaptiveTimeout = adaptiveTimeout;
    this.#events = events;
  }

  get isReady(): boolean {
    return this.#stream?.state === "ready";
  }

  /** Whether calls should wait for a stream, so that they need no connections of their own. */
  get isAwaited(): boolean {
    return this.#stream?.state === "opening" && now() < this.#awaitedUntil;
  }

  /** The token that the latest stream was opened with. */
  get token(): string | undefined {
    return this.#token;
  }

  get lastHeard(): number {
    return this.#stream?.liveness.lastHeard ?? -Infinity;
  }

  /** Returns the stream if it is ready, and was opened with the current token and for the given cluster. */
  get(clusterId: string): Stream | undefined {
    this.#wanted = clusterId;
    const stream = this.#stream;
    if (stream?.state !== "ready") return undefined;
    const hasOtherCluster = clusterId !== "" && clusterId !== stream.clusterId;
    if (!hasOtherCluster && !this.#hasOldToken()) return stream;
    this.#retire();
    return undefined;
  }

  /** Opens a stream if one is wanted and due. */
  open(): void {
    const clusterId = this.#wanted;
    if (clusterId === undefined || this.#stream || this.#needsSuccess || this.#pause) return;
    this.#token = this.#dialer.token();
    this.#readySince = Infinity;
    this.#awaitedUntil = this.#failures === 0 ? now() + this.#adaptiveTimeout.circumstances.timeout / 2 : -Infinity;
    const stream: Stream = new Stream(this.#dialer.dial(this.#token, clusterId), clusterId, this.#adaptiveTimeout, {
      ...this.#events,
      ready: () => this.#ready(),
      ended: (failure) => stream === this.#stream && this.#ended(failure),
    });
    this.#stream = stream;
  }

  /** Waits while the stream is awaited, but not beyond a time or an abort. */
  wait(until: number, signal?: Signal): Promise<void> {
    return new Promise((resolve) => {
      const resume = (): void => {
        this.#waiting.delete(resume);
        clearTimeout(timer);
        signal?.removeEventListener("abort", resume);
        resolve();
      };
      const timer = setTimeout(resume, Math.max(Math.min(until, this.#awaitedUntil) - now(), 1));
      signal?.addEventListener("abort", resume);
      this.#waiting.add(resume);
    });
  }

  /** Records that an HTTP request has succeeded. A stream that is still silent then has a dead connection. */
  recordSuccess(): void {
    this.#needsSuccess = false;
    if (this.#stream?.state === "silent") this.#retire();
    this.open();
  }

  /** Records that an HTTP request has carried an operation, and reports whether the endpoint stays without a stream. */
  recordFallback(): boolean {
    if (this.isReady) return false;
    this.#fallback ??= { since: now(), hasFailed: false };
    return this.#fallback.hasFailed && now() - this.#fallback.since >= FALLBACK_WARNING;
  }

  /** Dials without waiting for a success or the pause, because a proxy that forwards only the stream lets no HTTP request succeed. */
  redial(): void {
    const isUsable = this.#stream !== undefined && this.#stream.state !== "silent";
    if (isUsable || !this.#redials.allow(now())) return;
    this.#failures = Math.min(this.#failures, 1); // these dials must not lengthen the pause after the outage
    clearTimeout(this.#pause);
    this.#pause = undefined;
    this.recordSuccess();
  }

  /** Opens no more streams until the next call. */
  suspend(): void {
    this.#wanted = undefined;
  }

  /** Checks once in each turn of the event loop, because that is a system call, and each operation asks for the stream several times. */
  #hasOldToken(): boolean {
    if (this.#hasCheckedToken) return false;
    this.#hasCheckedToken = true;
    setImmediate(() => (this.#hasCheckedToken = false));
    return this.#token !== this.#dialer.token();
  }

  #retire(): void {
    const stream = this.#stream;
    this.#stream = undefined;
    this.#forgiveIfLasting();
    stream?.retire();
  }

  #forgiveIfLasting(): boolean {
    const lasted = now() - this.#readySince >= MIN_LIFETIME;
    if (lasted) this.#failures = 0;
    return lasted;
  }

  #ready(): void {
    this.#fallback = undefined;
    this.#readySince = Math.min(this.#readySince, now());
    for (const resume of this.#waiting) resume();
    this.#events.ready();
  }

  #ended(failure: Transient): void {
    this.#stream = undefined;
    const lasted = this.#forgiveIfLasting();
    // Only an HTTP request gets a final error for a bad token or a malformed operation.
    if (!lasted || failure.reason === STREAM_REJECTED) this.#backOff();
    for (const resume of this.#waiting) resume();
    // The event prompts a renewal. Without its success, an idle holder would open no other stream until the next regular one.
    if (this.#readySince < Infinity || LEADER_CHANGED.includes(failure.reason)) this.#events.ended(failure);
  }

  #backOff(): void {
    this.#needsSuccess = true;
    if (this.#fallback) this.#fallback.hasFailed = true;
    this.#pause = setTimeout(() => {
      this.#pause = undefined;
      this.open();
    }, streamPause(this.#failures++));
  }
}
