import { createHash, randomBytes } from "node:crypto";
import { closeSync, openSync, readSync } from "node:fs";

const DEVICE = "/dev/urandom";

interface DenoGlobal {
  permissions: { querySync(permission: { name: "read"; path: string }): { state: string } };
}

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
  return String(uniqueBytes(8).readBigUInt64LE() >> 1n || 1n);
}

/** Returns undefined if the device is missing or forbidden. It keeps no descriptor, which would have to be closed before a checkpoint. */
function readDevice(count: number): Buffer | undefined {
  if (process.platform === "win32") return undefined; // the path would name an ordinary file
  try {
    const deno = (globalThis as { Deno?: DenoGlobal }).Deno;
    if (deno && deno.permissions.querySync({ name: "read", path: DEVICE }).state !== "granted") return undefined; // it would prompt the user
    const bytes = Buffer.alloc(count);
    const device = openSync(DEVICE, "r");
    try {
      return readSync(device, bytes, 0, count, null) === count ? bytes : undefined;
    } finally {
      closeSync(device);
    }
  } catch {
    return undefined;
  }
}
