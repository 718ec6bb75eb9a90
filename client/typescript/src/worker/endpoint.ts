import http from "node:http";
import https from "node:https";
import type { Socket } from "node:net";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import tls from "node:tls";
import { now } from "../clock.js";
import type { Credentials } from "../credentials.js";
import { ExhaustedError } from "../errors.js";
import { DialLimit } from "./backoff.js";
import { fromNetwork, fromResponse, noResponse, NoRoomError, parseObject, Transient } from "./failure.js";

const READS = ["locks/get", "locks/history", "locks/list", "locks/check-token", "locks/watch", "leases/get", "cluster/status"];
const PROBE_INTERVAL = 1000;
/** The server sends a comment on an event stream every 15 seconds. */
const STREAM_SILENCE = 40_000;

/**
 * How a request gets a connection. Each lane has its own limit, so that none can block another:
 * a Pool for calls and one for cleanup, Waiters for waits, and batching for renewals.
 */
export type Lane = "call" | "cleanup" | "wait" | "stream" | "renewal";

export interface Outgoing {
  /** The path below /v1/. */
  path: string;
  fields: object;
  clusterId: string;
  lane: Lane;
  /** Milliseconds for the whole exchange; Infinity for a stream. */
  timeout: number;
  signal?: AbortSignal;
  /** Called once the request has been written to a connection. */
  onSent?: () => void;
}

/** The HTTP connections to one server. */
export class Endpoint {
  readonly #credentials: Credentials;
  readonly #agent: http.Agent;
  /** Waits must not take the open connections that renewals need. */
  readonly #renewalAgent: http.Agent;
  /** The functions that fail the requests in flight, except renewals, which count even if they are slow. */
  readonly #inFlight = new Set<(error: Error) => void>();
  readonly #dialLimit = new DialLimit();
  readonly #lastResponseBySocket = new WeakMap<Socket, number>();
  #probing = false;
  #lastResponse = -Infinity;

  constructor(
    readonly url: string,
    credentials: Credentials,
  ) {
    this.#credentials = credentials;
    this.#agent = this.#newAgent(24);
    this.#renewalAgent = this.#newAgent(4);
  }

  /** Makes one request. It throws a Transient, a DistlockError or the signal's reason. */
  async send<T>(request: Outgoing): Promise<{ body: T; clusterId: string }> {
    let content = "";
    const response = await this.#open(request);
    for await (const chunk of this.#read(response, request.signal)) content += chunk;
    const body = response.statusCode === 200 ? parseObject(content) : undefined;
    if (!body) throw toError(response, content);
    return { body: body as T, clusterId: String(response.headers["distlock-cluster"] ?? "") };
  }

  /** Yields the text of a streaming response. It throws like send. */
  async *stream(request: Outgoing): AsyncGenerator<string, void> {
    const response = await this.#open(request);
    if (!response.headers["content-type"]?.startsWith("text/event-stream")) {
      throw toError(response, await text(response).catch(() => ""));
    }
    yield* this.#read(response, request.signal);
  }

  /** Closes the pooled connections that have had no response since the given time. */
  closeIdle(since: number): void {
    for (const agent of [this.#agent, this.#renewalAgent]) {
      for (const socket of Object.values(agent.freeSockets).flat()) {
        if (socket && (this.#lastResponseBySocket.get(socket) ?? -Infinity) <= since) socket.destroy();
      }
    }
  }

  #newAgent(maxFreeSockets: number): http.Agent {
    const options = { keepAlive: true, maxFreeSockets, timeout: 50_000 }; // closes idle connections before most proxies do
    if (this.url.startsWith("http:")) return new http.Agent(options);
    const createConnection = (target: tls.ConnectionOptions) => tls.connect({ ...target, secureContext: this.#credentials.context() }).setNoDelay();
    return Object.assign(new https.Agent(options), { createConnection });
  }

  async *#read(response: http.IncomingMessage, signal?: AbortSignal): AsyncGenerator<string, void> {
    try {
      yield* response.setEncoding("utf8") as AsyncIterable<string>;
    } catch (error) {
      signal?.throwIfAborted();
      throw fromNetwork(error as Error);
    }
  }

  #open({ path, fields, clusterId, lane, timeout, signal, onSent }: Outgoing, url = `${this.url}/v1/${path}`): Promise<http.IncomingMessage> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      if (!this.#dialLimit.allowsDial()) throw new Transient(this.#dialLimit.error, { unsent: true });
      const started = now();
      const read = !path || READS.includes(path);
      const query = read ? new URLSearchParams(fields as Record<string, string>).toString() : "";
      const token = this.#credentials.token();
      const request = (url.startsWith("https:") ? https : http).request(query ? `${url}?${query}` : url, {
        method: read ? "GET" : "POST",
        agent: lane === "renewal" ? this.#renewalAgent : this.#agent,
        headers: {
          ...(!read && { "Content-Type": "application/json" }),
          ...(token && { Authorization: `Bearer ${token}` }),
          ...(clusterId && { "Distlock-Cluster": clusterId }),
        },
      });
      let response: http.IncomingMessage | undefined;
      let finished = false;
      const finish = (): void => {
        finished = true;
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
        this.#inFlight.delete(fail);
      };
      const fail = (error: Error): void => {
        finish();
        reject(error);
        (response ?? request).destroy(error);
      };
      const abort = (): void => fail(signal?.reason as Error);
      const timer = timeout < Infinity ? setTimeout(() => fail(noResponse(started)), timeout) : undefined;
      if (lane === "stream") request.setTimeout(STREAM_SILENCE, () => fail(noResponse()));
      signal?.addEventListener("abort", abort);
      request.on("close", finish).on("error", (error) => {
        const failure = fromNetwork(error);
        const connectionFailed = !finished && failure instanceof Transient && !failure.permanent;
        if (connectionFailed) this.#dialLimit.failed(failure.message, started);
        fail(failure);
      });
      request.on("response", (incoming) => {
        this.#lastResponse = now();
        this.#lastResponseBySocket.set(incoming.socket, this.#lastResponse);
        this.#dialLimit.reset();
        resolve((response = incoming.on("error", () => undefined))); // the reader gets the error
      });
      request.end(read ? undefined : JSON.stringify(fields), onSent);
      if (lane !== "renewal") {
        this.#inFlight.add(fail);
        void this.#probe();
      }
    });
  }

  /** Fails the requests in flight if the server stops responding, which a wait or stream would not notice. */
  async #probe(): Promise<void> {
    if (this.#probing) return;
    this.#probing = true;
    let timeout = PROBE_INTERVAL; // grows, so that a slow server is not considered dead forever
    while (this.#inFlight.size > 0) {
      await sleep(PROBE_INTERVAL / 2);
      const started = now();
      if (this.#inFlight.size === 0 || started - this.#lastResponse < PROBE_INTERVAL) continue;
      try {
        // Any status will do, so a proxy does not have to forward this path.
        (await this.#open({ path: "", fields: {}, clusterId: "", lane: "renewal", timeout }, `${this.url}/livez`)).resume();
        timeout = Math.max(2 * (now() - started), PROBE_INTERVAL);
      } catch (error) {
        if (!(error instanceof Transient && error.silent) || this.#lastResponse > started) continue;
        for (const fail of this.#inFlight) fail(error);
        timeout = Math.min(2 * timeout, 10_000);
        await sleep(PROBE_INTERVAL / 2); // retries arrive here, and benefit from the longer timeout
      }
    }
    this.#probing = false;
  }
}

/** The server closes the connection of a wait or watch that it has no room for. */
function toError({ statusCode = 0, headers }: http.IncomingMessage, body: string): Error {
  const error = fromResponse(statusCode, body);
  const noRoom = error instanceof ExhaustedError && !error.problem && headers.connection === "close";
  return noRoom ? new NoRoomError(error.message, error.reason) : error;
}
