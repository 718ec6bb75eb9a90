// The conformance program (see client/conformance): node program.mjs [--unary] URL.

import { once } from "node:events";
import { syncBuiltinESMExports } from "node:module";
import os from "node:os";
import { createInterface } from "node:readline";
import threads from "node:worker_threads";
import { type ClientOptions, Distlock, DistlockError, type Holder, type Lease, type Lock, type LockEvent, LostError } from "@distlock/client";

interface Command {
  id: number;
  do: string;
  client?: string;
  endpoint?: string;
  name: string;
  ttl?: number;
  under?: string;
  wait?: number;
  timeout?: number;
  at_most?: number;
  at_least?: number;
  lock_delay?: number;
  mode?: string;
  limit?: number;
  slots?: string;
  permits?: number;
  to: number;
  value: string;
  replace?: number;
  owner?: string;
  from?: number;
  token?: number;
  reason?: string;
}

const ERRORS: Record<string, string> = {
  NotAcquiredError: "not-acquired",
  AbortError: "not-acquired",
  TimeoutError: "not-acquired",
  GracePeriodError: "grace-period",
  NotHeldError: "not-held",
  NotWaitingError: "not-waiting",
  ReleasedError: "released",
  ClosedError: "closed",
  InvalidError: "invalid",
  UnavailableError: "unavailable",
  LostError: "lost",
  OutOfRangeError: "out-of-range",
  LevelTooLowError: "level-too-low",
};

/** One client, and what it has acquired. */
class Program {
  readonly locks = new Map<string, Lock>();
  readonly leases = new Map<string, Lease>();
  readonly cancels = new Map<string, AbortController>();
  readonly feeds = new Map<string, AsyncGenerator<LockEvent | Holder | null, void>>();
  readonly warned = new Set<string>();
  readonly #gates = new Map<string, AbortController>();
  readonly client: Distlock;

  constructor(endpoint?: string) {
    const options: ClientOptions = {
      owner: "client",
      timeout: "5s",
      unary: process.argv.includes("--unary"),
      onWarning: ({ names }) => names.forEach((name) => this.warned.add(name)),
    };
    if (endpoint !== "variables") this.client = new Distlock(endpoint, { ...options, tokenFile: process.env.DISTLOCK_TOKEN_FILE || undefined });
    else if (process.env.OPTION_NO_ENDPOINTS) this.client = new Distlock(undefined, options);
    else this.client = Distlock.fromEnv({ ...options, tokenFile: process.env.OPTION_TOKEN_FILE, bearerToken: process.env.OPTION_BEARER_TOKEN });
  }

  /** Returns the controller that the command proceed aborts. */
  gate(name: string): AbortController {
    const gate = this.#gates.get(name) ?? new AbortController();
    this.#gates.set(name, gate);
    return gate;
  }
}

/** The offset of the lease clock, which the client shares with its workers. */
let clockOffset: BigInt64Array;
threads.Worker = class extends threads.Worker {
  constructor(source: string | URL, options?: threads.WorkerOptions) {
    super(`require("node:os").uptime = () => 0; ${source}`, options); // the real uptime would undo a jump backward
    clockOffset = options?.workerData.clock;
  }
};

const programs = new Map([["", new Program(process.argv.at(-1))]]);

function milliseconds(seconds?: number): number | undefined {
  return seconds === undefined ? undefined : Math.round(seconds * 1e6) / 1000;
}

function state(lock: Lock): object {
  lock.check();
  return { token: lock.token, remaining: lock.remaining / 1000, slots: lock.slots().join(), slot_names: lock.slotNames().join() };
}

async function acquire({ client, locks, leases, cancels }: Program, command: Command): Promise<object> {
  const { name, ttl, under, wait, timeout, at_most, at_least, lock_delay, limit, permits } = command;
  if (under && !leases.has(under)) return { error: "unknown" };
  const cancel = new AbortController();
  cancels.set(name, cancel);
  const signal = timeout === undefined ? cancel.signal : AbortSignal.timeout(timeout * 1000);
  const holdTimes = { atMost: milliseconds(at_most), atLeast: milliseconds(at_least), lockDelay: milliseconds(lock_delay) };
  const options = { wait: milliseconds(wait), ...holdTimes, limit, slots: command.slots?.split(","), permits, signal };
  const lock = await (under ? leases.get(under)!.acquire(name, options) : client.acquire(name, { ...options, ttl: milliseconds(ttl), replace: replacement(command.replace) }));
  locks.set(name, lock);
  return state(lock);
}

function replacement(within?: number): { within: number } | undefined {
  return within === undefined ? undefined : { within: within * 1000 };
}

async function aborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, "abort");
}

class JobError extends Error {}

/** Runs a job that ends in the way that the command's value names. */
async function runJob(program: Program, { do: scope, name, under, value, mode, limit, slots, ttl, wait, at_most, lock_delay, replace }: Command): Promise<void> {
  const { client, leases } = program;
  const cancellation: unknown = AbortSignal.abort().reason;
  const job = async (signal: AbortSignal, lock: Lock): Promise<void> => {
    if (value === "end") await aborted(signal);
    if (value === "proceed") await aborted(program.gate(name).signal);
    if (value === "recall") await aborted(lock.recalled);
    if (value === "own") lock.setOutcome({ succeeded: true, detail: "own" });
    if (value === "own" || value === "error") throw new JobError("secret");
    if (value === "abort") throw cancellation;
  };
  const times = { ttl: milliseconds(ttl), wait: milliseconds(wait), atMost: milliseconds(at_most), lockDelay: milliseconds(lock_delay) };
  const options = { shared: mode === "shared" || undefined, limit, slots: slots?.split(","), ...times, replace: replacement(replace) };
  const owner = under ? leases.get(under)! : client;
  await (scope === "lead" ? client.elect(name, options, job) : owner.using(name, options, job)).catch((error: unknown) => {
    if (!(error instanceof JobError) && error !== cancellation) throw error;
  });
}

async function list(client: Distlock, { name, owner }: Command): Promise<object> {
  const locks: string[] = [];
  for await (const lock of client.list(name, { owner })) locks.push(`${lock.name}:${lock.holders[0].owner}:${lock.waiterCount}`);
  return { locks: locks.join(), count: locks.length };
}

async function history(client: Distlock, { name, limit }: Command): Promise<object> {
  const { entries, closedPeriods, truncated } = await client.history(name, { limit });
  const closed = closedPeriods?.map(({ owner, cause, closure }) => `${owner}:${cause}:${closure?.reason ?? ""}`).join();
  return { entries: entries.map(({ owner, cause, by, reason }) => `${owner}:${cause}:${by}:${reason}`).join(), closed, truncated };
}

/** Creates a watch or an observer, which only next commands read. */
function openFeed({ client, feeds, cancels }: Program, { do: kind, name, from }: Command): void {
  const cancel = new AbortController();
  const { signal } = cancel;
  cancels.set(name, cancel);
  feeds.set(name, kind === "watch" ? client.watch(name, { fromRevision: from, signal }) : client.observe(name, { signal }));
}

async function next({ feeds }: Program, name: string): Promise<object> {
  const { done, value } = await feeds.get(name)!.next();
  if (done) return { error: "ended" };
  if (value && "kind" in value) return { ...value, lock: value.name };
  return { owner: value?.owner ?? "", value: value?.metadata.value ?? "" };
}

/** Advances the clocks that a suspension advances. The client's clock never goes back, so a negative jump changes its offset directly. */
async function jump(client: Distlock, by: number): Promise<void> {
  const [wall, uptime] = [Date.now, os.uptime];
  Date.now = () => wall() + by;
  os.uptime = () => uptime() + by / 1000;
  syncBuiltinESMExports();
  if (by < 0) return void Atomics.add(clockOffset, 0, BigInt(by));
  await client.lease({ ttl: "1h" }); // reads the clock on this thread, which shares the jump with the worker
}

async function execute(command: Command): Promise<object | void> {
  if (command.do === "connect") return void programs.set(command.client!, new Program(command.endpoint));
  const program = programs.get(command.client ?? "")!;
  const { client, locks, leases, cancels, feeds, warned } = program;
  const { name } = command;
  const ttl = milliseconds(command.ttl);
  switch (command.do) {
    case "ready": // starts the worker thread, which takes a while on a busy machine
      return void (await client.get("ready"));
    case "acquire":
      return acquire(program, command);
    case "cancel":
      return cancels.get(name)!.abort();
    case "warned":
      return { warned: warned.has(name) };
    case "elect":
      return client.elect(name, { replace: replacement(command.replace), ttl }, aborted);
    case "work":
    case "lead":
      return runJob(program, command);
    case "proceed":
      return program.gate(name).abort();
    case "list":
      return list(client, command);
    case "history":
      return history(client, command);
    case "break":
      return client.forceRelease(name, { token: command.token, reason: command.reason });
    case "watch":
    case "observe":
      return openFeed(program, command);
    case "next":
      return next(program, name);
    case "unwatch":
      cancels.get(name)!.abort();
      return void (await feeds.get(name)!.return());
    case "grant":
      return void leases.set(name, await client.lease({ ttl }));
    case "revoke":
    case "close-lease":
      return leases.get(name)!.release();
    case "close":
      return client.close();
    case "jump":
      return jump(client, ttl!);
    case "block":
      return void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ttl);
    default:
      return locks.has(name) ? useLock(locks.get(name)!, command) : { error: "unknown" };
  }
}

async function useLock(lock: Lock, command: Command): Promise<object | void> {
  const timeout = milliseconds(command.timeout);
  switch (command.do) {
    case "check":
      return state(lock);
    case "lost":
      await aborted(lock.signal);
      throw lock.signal.reason;
    case "recalled":
      return { recalled: lock.recalled.aborted };
    case "release":
      return lock.release({ timeout });
    case "hand-over":
      return lock.handOver(command.to, { timeout });
    case "set":
      return lock.setValue(command.value);
    case "set-metadata":
      return lock.setMetadata({ value: command.value });
    case "progress":
      return lock.setProgress(command.value);
    default:
      throw new Error(`unknown command ${command.do}`);
  }
}

function failure(error: Error): object {
  if (error instanceof DistlockError && error.reason === "NO_HISTORY") return { error: "no-history" };
  if (error instanceof LostError && error.cause === "replaced") return { error: "replaced", by: error.by, message: error.message };
  const loss = error instanceof LostError && { cause: error.cause, by: error.by };
  return { error: ERRORS[error.name] ?? error.name, message: error instanceof DistlockError ? error.message : error.stack, ...loss };
}

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line) as Command;
  void execute(command)
    .catch(failure)
    .then((response) => console.log(JSON.stringify({ ...response, id: command.id })));
}
