import { InvalidError, LostError } from "../errors.js";

/** The credentials that a write presents to a guard. */
export interface Pass {
  token: number;
  /** The lowest token that held the lock at the grant. For an exclusive lock, it equals the token. */
  floor: number;
}

/** A source of passes, such as a Lock. */
export interface PassHolder {
  pass(name: string): Pass;
}

/** Returns the pass for a resource, and rejects one that no grant could have issued. */
export function validPass(holder: PassHolder, resource: string): Pass {
  if (typeof holder?.pass !== "function") throw new InvalidError("lock: must be a held lock; await the call to acquire", "INVALID_ARGUMENT");
  if (typeof resource !== "string") throw new InvalidError("resource: must be one of the lock's names", "INVALID_ARGUMENT");
  const { token, floor } = holder.pass(resource);
  if (!Number.isSafeInteger(token) || !Number.isSafeInteger(floor) || floor < 1 || floor > token) {
    throw new InvalidError(`invalid pass for ${JSON.stringify(resource)}: no grant can have token ${token} and floor ${floor}`, "INVALID_PASS");
  }
  return { token, floor };
}

/** Throws if the holder is a Lock that is known to be lost. Unlike check, it accepts one that was released, or whose client has closed. */
export function refuseIfLost(holder: PassHolder): void {
  if ("loss" in holder && holder.loss instanceof LostError) throw holder.loss;
}
