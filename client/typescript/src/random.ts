import { createHash, randomBytes } from "node:crypto";
import { closeSync, openSync, readSync } from "node:fs";

const DEVICE = "/dev/urandom";

interface DenoGlobal {
  permissions: { querySync(permission: { name: "read"; path: string }): { state: string } };
}

/** The open device. An idle process has no descriptor, which would have to be closed before a checkpoint. */
let descriptor: number | undefined;
let keepsOpen = false;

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

/**
 * Keeps the device open between the reads of a synchronous function, because opening it costs more than a read.
 * Each value is still read when it is needed, so the process holds no unused bytes that its clones could share.
 */
export function withOpenDevice(run: () => void): void {
  keepsOpen = true;
  try {
    run();
  } finally {
    keepsOpen = false;
    closeDevice();
  }
}

/** Returns undefined if the device is missing or forbidden. */
function readDevice(count: number): Buffer | undefined {
  try {
    descriptor ??= openDevice();
    if (descriptor === undefined) return undefined;
    const bytes = Buffer.allocUnsafe(count);
    return readSync(descriptor, bytes, 0, count, null) === count ? bytes : undefined;
  } catch {
    return undefined;
  } finally {
    if (!keepsOpen) closeDevice();
  }
}

function openDevice(): number | undefined {
  if (process.platform === "win32") return undefined; // the path would name an ordinary file
  const deno = (globalThis as { Deno?: DenoGlobal }).Deno;
  if (deno && deno.permissions.querySync({ name: "read", path: DEVICE }).state !== "granted") return undefined; // it would prompt the user
  return openSync(DEVICE, "r");
}

function closeDevice(): void {
  if (descriptor !== undefined) closeSync(descriptor);
  descriptor = undefined;
}
