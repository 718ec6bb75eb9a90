import { randomFillSync } from "node:crypto";
import type { DistlockError } from "../errors.js";
import type { Message } from "../messages.js";
import type { Cleanup } from "./cleanup.js";
import type { Loss, Renewer } from "./renewer.js";
import type { Servers } from "./servers.js";
import type { Waiters } from "./waiters.js";

/** The lease methods that the worker calls for pushes, and when the client closes or its servers change. */
export interface RenewedLease {
  readonly id: number;
  readonly requestId: string;
  readonly isRenewing: boolean;
  readonly nextRenewal: number;
  end(error: DistlockError): void;
  release(): Promise<void>;
  refresh(): void;
  lossPushed(loss: Loss): void;
  newsPushed(): void;
}

/** The state that the worker shares between its modules. */
export interface Context {
  servers: Servers;
  renewer: Renewer;
  cleanup: Cleanup;
  waiters: Waiters;
  /** The leases that are being renewed, by ID. */
  leases: Map<number, RenewedLease>;
  pushes: { overtook(leaseId: number): boolean };
  /** The client's timeout for calls that do not wait, in milliseconds. */
  timeout: number;
  post(message: Message): void;
  /** Drops a handle that the caller has no more use for. */
  forget(id: number): void;
}

/** Random numbers, drawn in bulk because each draw is slow, and how many of them are unused. */
const randomPool = new BigUint64Array(256);
let unused = 0;

/** Returns a request ID from 1 to 2^63-1. It is a string, because a number has only 53 bits. */
export function randomRequestId(): string {
  if (unused === 0) unused = randomFillSync(randomPool).length;
  return String((randomPool[--unused] as bigint) >> 1n || 1n);
}
