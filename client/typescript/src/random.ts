import { createHash, randomBytes } from "node:crypto";
import { closeSync, openSync, readSync } from "node:fs";

const DEVICE = "/dev/urandom";

interface DenoGlobal {
  permissions: { querySync(permission: { name: "read"; path: string }): { state: string } };
}

const ID_BYTES = 8;
const IDS_PER_READ = 32;

/** The bytes for the request IDs of the current batch, whose first `left` are unused. */
let batch: { bytes?: Buffer; left: number } | undefined;

/**
 * Returns up to 32 bytes for a value that must be unique. They come from the kernel, because
 * clones of a process share the state of node:crypto's generator. The fallback adds the clocks,
 * which makes equal values less likely, but does not rule them out.
 */
export function uniqueBytes(count: number): Buffer {
  return readDevice(count) ?? createHash("sha256").update(randomBytes(32)).update(`${Date.now()} ${process.hrtime.bigint()}`).digest().subarray(0, count);
}

/** Returns a request ID from 1 to 2^63-1. It is a string, because a number has only 53 bits. */
export function randomRequestId(): string {
  const bits = takeFromBatch() ?? uniqueBytes(ID_BYTES).readBigUInt64LE();
  return String(bits >> 1n || 1n);
}

/**
 * Lets the request IDs of a synchronous function share a read. The function may only start calls that the program has already made.
 * The unused bytes are dropped when it ends, so no call that is made after a snapshot gets bytes from before it.
 */
export function withSharedRead(startCalls: () => void): void {
  batch = { left: 0 };
  try {
    startCalls();
  } finally {
    batch = undefined;
  }
}

function takeFromBatch(): bigint | undefined {
  if (!batch) return undefined;
  if (batch.left === 0) batch = { bytes: readDevice(IDS_PER_READ * ID_BYTES), left: IDS_PER_READ * ID_BYTES };
  batch.left -= ID_BYTES;
  return batch.bytes?.readBigUInt64LE(batch.left);
}

/** Returns undefined if the device is missing or forbidden. It keeps no descriptor, which would have to be closed before a checkpoint. */
function readDevice(count: number): Buffer | undefined {
  let descriptor: number | undefined;
  try {
    descriptor = openDevice();
    if (descriptor === undefined) return undefined;
    const bytes = Buffer.allocUnsafe(count);
    return readSync(descriptor, bytes, 0, count, null) === count ? bytes : undefined;
  } catch {
    return undefined;
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}

function openDevice(): number | undefined {
  if (process.platform === "win32") return undefined; // the path would name an ordinary file
  const deno = (globalThis as { Deno?: DenoGlobal }).Deno;
  if (deno && deno.permissions.querySync({ name: "read", path: DEVICE }).state !== "granted") return undefined; // it would prompt the user
  return openSync(DEVICE, "r");
}
