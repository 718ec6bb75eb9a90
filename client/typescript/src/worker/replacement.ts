// Replaces a lock's holders for a waiting request, with the same protocol as the Go and Python clients.

import { setTimeout as sleep } from "node:timers/promises";
import { now } from "../clock.js";
import { parseDuration } from "../duration.js";
import { DeniedError, NotHeldError } from "../errors.js";
import type { Holder, LockInfo } from "../info.js";
import type { AcquireArgs } from "../messages.js";
import type { Context } from "./context.js";
import { isDefinite, Transient } from "./failure.js";
import type { RetryOptions, Servers } from "./servers.js";

const MAX_REPLACED = 8;
const MAX_METADATA = 4096;

/**
 * Returns the request's metadata with the owners that it will replace, and those that they replaced.
 * Without this list, two instances that a supervisor restarts would replace each other forever.
 */
export async function recordReplaced(context: Context, { fields }: AcquireArgs, options: RetryOptions): Promise<Record<string, string>> {
  const owners = new Set<string>();
  for (const name of fields.names) {
    const lock = await readLock(context, name, options);
    for (const owner of lock?.holders.flatMap((holder) => [holder.owner, ...replacedBy(holder)]) ?? []) {
      if (owner !== "" && owner !== fields.owner && !owner.includes(", ")) owners.add(owner);
    }
  }
  return withReplaced(fields.metadata ?? {}, [...owners].slice(0, MAX_REPLACED).join(", "));
}

/** Adds the replaced owners to metadata, unless it already lists some or would become too large. */
export function withReplaced(metadata: Record<string, string>, owners = ""): Record<string, string> {
  const extended = { replaced: owners, ...metadata };
  return owners && Buffer.byteLength(Object.entries(extended).flat().join("")) <= MAX_METADATA ? extended : metadata;
}

/** Recalls a request's locks once it is queued, because a holder can hand over only to a waiter. It throws only definite errors. */
export async function recallHolders(context: Context, args: AcquireArgs, requestId: string, signal: AbortSignal): Promise<void> {
  for (let pause = 10; ; pause = Math.min(2 * pause, 500)) {
    await sleep(pause, undefined, { signal }).catch(() => undefined);
    if (signal.aborted) return;
    try {
      const recalled = await recallIfQueued(context, args, requestId, { deadline: now() + context.timeout, signal });
      if (recalled) return;
    } catch (error) {
      if (isDefinite(error) && !(error instanceof NotHeldError) && !signal.aborted) throw error;
    }
  }
}

/** Returns false if it is too early for a recall, because the request is not queued or a lock is closed. */
async function recallIfQueued(context: Context, { fields, replace }: AcquireArgs, requestId: string, options: RetryOptions): Promise<boolean> {
  const { servers } = context;
  type Renewal = { requests: { leaseId: number; waiting: boolean }[] };
  const { body, cluster } = await servers.call<Renewal>("leases/keep-alive", () => ({ requestIds: [requestId] }), options);
  const [request] = body.requests;
  if (!request?.waiting) return false;

  const targets: { name: string; token?: number }[] = [];
  for (const name of fields.names) {
    const lock = await readLock(context, name, options);
    if (lock && isClosed(lock, fields)) return false; // the new holder could not start yet
    const others = lock?.holders.filter((holder) => holder.leaseId !== request.leaseId) ?? []; // the request may be granted by now
    if (others.some((holder) => replacedBy(holder).includes(fields.owner ?? ""))) return true; // a replaced owner waits its turn
    const seesAllHolders = lock !== undefined && lock.holderCount <= lock.holders.length;
    targets.push(...(seesAllHolders ? others.map(({ token }) => ({ name, token })) : [{ name }]));
  }
  for (const target of targets) {
    const recall = { ...target, ...replace, by: fields.owner, toLeaseId: request.leaseId };
    await servers.call("locks/recall", () => recall, { ...options, cluster, once: !target.token }).catch((error: unknown) => {
      if (!(error instanceof NotHeldError) || error.reason === "OTHER_CLUSTER") throw error;
    });
  }
  return true;
}

/** Reports whether a lock is closed, or has fewer open slots than the request needs. */
function isClosed({ closures = [], minHoldRemaining }: LockInfo, { limit = 0, permits = 1 }: AcquireArgs["fields"]): boolean {
  const closedSlots = closures.filter(({ slot }) => slot && slot.number < limit).length;
  const lacksSlots = closedSlots > 0 && limit - closedSlots < permits;
  return lacksSlots || parseDuration(minHoldRemaining) > 0;
}

/** Returns undefined if the policy does not allow the read. */
async function readLock({ servers }: Context, name: string, options: RetryOptions): Promise<LockInfo | undefined> {
  if (!(await mayRead(servers, name, options))) return undefined;
  try {
    return (await servers.call<{ lock: LockInfo }>("locks/get", () => ({ name }), options)).body.lock;
  } catch (error) {
    if (error instanceof DeniedError) return undefined;
    throw error;
  }
}

/** Avoids a denied request, which the server would audit. */
async function mayRead(servers: Servers, name: string, options: RetryOptions): Promise<boolean> {
  type Identity = { allowed: { verb: string; name: string; prefix: boolean }[] };
  const onFailure = (failure: Transient): void => {
    options.onFailure?.(failure);
    if (failure.misrouted) throw failure; // a proxy may never route this call, and the replacement does not need it
  };
  try {
    const { body } = await servers.call<Identity>("cluster/who-am-i", () => ({}), { ...options, onFailure });
    return body.allowed.some((rule) => rule.verb === "read" && (rule.prefix ? name.startsWith(rule.name) : name === rule.name));
  } catch (error) {
    if (isDefinite(error) || error instanceof Transient) return true; // such as a proxy without that route
    throw error;
  }
}

function replacedBy(holder: Holder): string[] {
  return holder.metadata.replaced?.split(", ") ?? [];
}
