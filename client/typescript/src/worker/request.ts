// One attempt of a call, which either an HTTP request or the stream carries.

import type { Signal } from "./cancellation.js";

/**
 * How a request gets a connection if there is no stream. Each lane has its own limit, so that none can
 * block another: a Pool for calls and one for cleanup, Waiters for waits, and batching for renewals.
 */
export type Lane = "call" | "cleanup" | "wait" | "watch" | "renewal";

export interface Outgoing {
  /** The path below /v1/. */
  path: string;
  fields: object;
  clusterId: string;
  lane: Lane;
  /** Milliseconds for the whole exchange, or Infinity. */
  timeout: number;
  signal?: Signal;
  /** The request outlasts its server's silence, because even a late response is useful. */
  outlastsSilence?: boolean;
  /** Called once an HTTP request has been written to its connection. */
  onSent?: () => void;
}

export interface Incoming<T> {
  body: T;
  /** The ID of the cluster that responded, if it reported one. */
  clusterId: string;
  /** The response came on the stream, where the server will also push the events of its leases. */
  streamed: boolean;
}
