import { DistlockError } from "../errors.js";
import type { Signal } from "./cancellation.js";
import type { Transient } from "./failure.js";
import type { Servers } from "./servers.js";

const STANDBY_LEVEL = 17;

/**
 * Reports whether every member knows the field `standby`. An older one rejects an unknown JSON field, and closes the stream.
 * It returns false if the level is unknown, because an election must also work behind a proxy that does not route this call.
 */
export async function acceptsStandbys(servers: Servers, deadline: number, signal: Signal): Promise<boolean> {
  const onFailure = (failure: Transient): void => {
    if (failure.misrouted) throw failure;
  };
  try {
    const { body } = await servers.call<{ level: number }>("cluster/status", () => ({}), { deadline, signal, onFailure });
    return body.level >= STANDBY_LEVEL;
  } catch {
    return false; // the acquisition reports an outage or a cancellation
  }
}

/** Reports whether a server does not know the field, because an older one has replaced the cluster during the wait. */
export function rejectsStandby(error: unknown): boolean {
  return error instanceof DistlockError && error.problem?.field === "standby";
}
