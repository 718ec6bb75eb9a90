import { now } from "../clock.js";
import { formatDuration, parseDuration } from "../duration.js";
import { DistlockError, LevelTooLowError, LostError, NotAcquiredError, NotHeldError } from "../errors.js";
import type { AcquireArgs, Grant } from "../messages.js";
import { type Context, randomRequestId } from "./context.js";
import { isDefinite, lostFrom } from "./failure.js";
import { Hold } from "./hold.js";
import { type LeaseReport, LeaseState } from "./lease.js";
import { HoldLimit } from "./limit.js";
import type { Reply } from "./servers.js";

/** How long after the end of a wait the client still tries to get the server's answer. */
const ANSWER_GRACE = 2000;
/** How long one attempt stays parked. A new one recovers a response that was lost on a silently dropped connection. */
const MAX_PARKED = 20_000;

/** One call to acquire. It sends numbered attempts until the server answers, and abandons the request if it fails. */
export class Acquisition {
  readonly #context: Context;
  readonly #args: AcquireArgs;
  readonly #lease?: LeaseState;
  readonly #call: AbortController;
  readonly #waitEnd: number;
  readonly #deadline: number;

  /** The current request's identifying fields. A request that has ended is replaced by a new one. */
  #ids: { requestId: string; leaseId?: number; lowestOpenRequestId?: string } = { requestId: "" };
  /** When the request's first attempt was sent, and what was known about its explicit lease then. */
  #requested = 0;
  #before?: LeaseReport;
  #progress = { delivered: false };
  #granted = false;
  #attempt = 0;
  #attemptSent = 0;
  /** Interrupts the current attempt, so that another is sent. */
  #interrupt?: AbortController;
  /** The attempt that a renewal last found without a waiting call. */
  #detached = 0;

  constructor(context: Context, args: AcquireArgs, lease: LeaseState | undefined, call: AbortController) {
    this.#context = context;
    this.#args = args;
    this.#lease = lease;
    this.#call = call;
    this.#waitEnd = now() + args.wait;
    this.#deadline = this.#waitEnd + (args.wait === 0 ? context.timeout : Math.min(context.timeout, ANSWER_GRACE));
  }

  async run(): Promise<{ hold: Hold; grant: Grant }> {
    const lease = this.#lease;
    lease?.check();
    lease?.acquiring.add(this.#call);
    this.#call.signal.addEventListener("abort", () => this.#interrupt?.abort());
    const timer = this.#args.wait > 0 ? setInterval(() => void this.#maintain(), Math.min(this.#args.ttl / 4, 5000)) : undefined;
    try {
      for (;;) {
        this.#newRequest();
        const result = await this.#request();
        if (result) return result;
        if (now() >= this.#deadline) throw new NotAcquiredError("the request expired before it could be used, and the wait is over", "WAIT_TIMEOUT");
      }
    } catch (error) {
      // A retry can be rejected, for example for its token, while an earlier attempt is still queued.
      const refused = error instanceof NotAcquiredError || (isDefinite(error) && this.#attempt === 1 && !this.#granted);
      if (!refused) this.#abandon();
      if (lease && error instanceof NotHeldError) lease.end(lostFrom(`lease ${lease.id}`, error.problem));
      throw lease?.ended ?? error;
    } finally {
      clearInterval(timer);
      lease?.acquiring.delete(this.#call);
      lease?.requests.close(this.#ids.requestId);
    }
  }

  #newRequest(): void {
    const lease = this.#lease;
    this.#progress = { delivered: false };
    this.#attempt = this.#detached = 0;
    this.#granted = false;
    lease?.requests.close(this.#ids.requestId);
    this.#ids = lease ? { ...lease.requests.open(), leaseId: lease.id } : { requestId: randomRequestId() };
  }

  /** Runs the current request. It returns undefined if that ended without an answer, so that a new one must queue. */
  async #request(): Promise<{ hold: Hold; grant: Grant } | undefined> {
    let hold: Hold | undefined;
    try {
      const reply = await this.#sendAttempts();
      const grant = reply.body.hold;
      this.#granted = true;
      hold = this.#join(reply);
      if (!hold.ended && this.#isDoubtful(reply)) await this.#verify(hold);
      this.#call.signal.throwIfAborted();
      if (this.#lease) this.#lease.check();
      else hold.lease.start();
      hold.publish();
      return { hold, grant };
    } catch (error) {
      hold?.discard();
      // The response to an earlier attempt was lost, or this process was stopped for longer than the TTL.
      if (isRequestEnded(error) && this.#attempt > 1) return undefined;
      if (this.#lease || !(error instanceof NotHeldError || error instanceof LostError)) throw error;
      this.#abandon();
      return undefined;
    }
  }

  async #sendAttempts(): Promise<Reply<{ hold: Grant }>> {
    const lane = this.#args.wait > 0 ? "wait" : "call";
    for (;;) {
      this.#call.signal.throwIfAborted();
      const { signal } = (this.#interrupt = new AbortController());
      try {
        const options = { deadline: this.#deadline, signal, lane, cluster: this.#lease?.cluster, progress: this.#progress } as const;
        return await this.#context.servers.call<{ hold: Grant }>("locks/acquire", () => this.#nextAttempt(), options);
      } catch (error) {
        if (!signal.aborted) throw error;
      }
    }
  }

  #nextAttempt(): object {
    const { fields, wait } = this.#args;
    this.#attemptSent = now();
    if (this.#attempt === 0) [this.#requested, this.#before] = [this.#attemptSent, this.#lease?.report];
    const waiting = wait === Infinity ? { waitForever: true } : wait > 0 && { wait: formatDuration(Math.max(this.#waitEnd - now(), 1)) };
    return { ...fields, ...this.#ids, ...waiting, attempt: ++this.#attempt, holdLimits: true };
  }

  /** Adds a grant to its lease, without publishing it. */
  #join({ body: { hold: grant }, sent, cluster }: Reply<{ hold: Grant }>): Hold {
    const { requestId } = this.#ids;
    const atMost = parseDuration(grant.holdAtMost);
    // An older leader ignores the field, even if the member that forwards the request knows it.
    if (this.#args.fields.holdAtMost && !atMost) throw new LevelTooLowError("maximum hold times need a server at level 10; upgrade it", "LEVEL_TOO_LOW");
    const lease = this.#lease ?? new LeaseState(this.#context, cluster, grant.leaseId, this.#args.ttl, sent, requestId);
    const limit = atMost ? new HoldLimit(atMost, lease.ttl, this.#requested, now()) : undefined;
    return new Hold(this.#context, this.#args, lease, grant.token, requestId, this.#before?.expiry ?? Infinity, limit);
  }

  /** Reports whether a grant may have ended already, or has too little time left without a renewal. */
  #isDoubtful({ body: { hold: grant }, sent }: Reply<{ hold: Grant }>): boolean {
    const [lease, before, time] = [this.#lease, this.#before, now()];
    if (grant.holdAtMost && time - this.#requested > parseDuration(grant.holdAtMost) / 16) return true;
    // A retry's response does not report a recall that has shortened the implicit lease.
    if (!lease || !before) return this.#attempt > 1 || time - sent > this.#args.ttl / 4;
    const { report } = lease;
    const overtaken = report !== before && before.expiry - time < lease.ttl / 2;
    const recalled = report.recalls.get(grant.token)?.holdLimit === false;
    return overtaken || recalled || report.lostCount > before.lostCount;
  }

  /** Waits until a renewal has vouched for the hold or ended it. */
  async #verify(hold: Hold): Promise<void> {
    const { lease } = hold;
    const { signal } = this.#call;
    let since = this.#before;
    await lease.verify(this.#deadline, signal);
    while (since && !hold.ended && lease.hasUnlistedLoss(since)) {
      since = lease.report;
      try {
        const repeat = (): object => ({ ...this.#args.fields, ...this.#ids, attempt: ++this.#attempt, holdLimits: true });
        await this.#context.servers.call("locks/acquire", repeat, { deadline: this.#deadline, signal, cluster: lease.cluster, progress: this.#progress });
      } catch (error) {
        throw isRequestEnded(error) ? await hold.findLoss(signal) : error;
      }
    }
  }

  /** Keeps the queue position while the request waits, and replaces an attempt whose response may be lost. */
  async #maintain(): Promise<void> {
    if (now() - this.#attemptSent > MAX_PARKED) this.#interrupt?.abort();
    if (this.#lease) return;
    const [ids, attempt] = [this.#ids, this.#attempt];
    const renewal = await this.#context.renewer.renewRequest(ids.requestId, this.#args.ttl).catch(() => undefined);
    if (!renewal || (renewal.result.waiting && renewal.result.attached) || ids !== this.#ids || attempt !== this.#attempt) return;
    // The first time, the attempt or its response may merely be in flight.
    if (this.#detached === attempt) this.#interrupt?.abort();
    this.#detached = attempt;
  }

  #abandon(): void {
    if (!this.#progress.delivered) return;
    const { requestId, leaseId } = this.#ids;
    const expiry = now() + this.#args.ttl + 1000;
    void this.#context.cleanup.abandon({ requestId, leaseId }, this.#lease?.mayExist() ?? (() => now() < expiry), this.#lease?.cluster);
  }
}

function isRequestEnded(error: unknown): boolean {
  return error instanceof DistlockError && error.reason === "REQUEST_ENDED";
}
