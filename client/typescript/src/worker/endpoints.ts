// Chooses the server that a client talks to, by the rules under "Finding a server" in proto/DESIGN.md.

import { now } from "../clock.js";
import { DialLimit } from "./backoff.js";
import type { Transient } from "./failure.js";
import type { Host } from "./host.js";
import type { SilencePolicy } from "./liveness.js";

/** Limits the endpoints that lookups add. */
const MAX_ENDPOINTS = 32;
/** In a cluster of three, one of them is the next leader. */
const MAX_STANDBYS = 2;
/** The time between health checks of an endpoint that no call needs. They keep its connection open. */
const STANDBY_PAUSE = 15_000;
/** The servers are busy if a renewal takes this much more than twice the fastest. */
const BUSY_MARGIN = 50;

/** An endpoint's connection state, from best to worst. */
export const STATES = ["connected", "unknown", "down", "silent"] as const;
export type State = (typeof STATES)[number];

/** The members of an endpoint that the choice needs. */
export interface Candidate {
  readonly host: Host;
  readonly state: State;
  readonly lastChecked: number;
  /** Sends a health check, which dials if necessary. */
  check(): void;
  closeIdle(since: number): void;
}

export class Endpoints<E extends Candidate> {
  current: E;
  /** The first failure since the last success. */
  failingSince = Infinity;
  readonly #hosts: Host[];
  readonly #policy: SilencePolicy;
  readonly #create: (host: Host, index: number) => E;
  readonly #list: E[];
  /** The endpoints that have failed since the last success, the most recent one last. */
  #failed: E[] = [];
  readonly #rebalances = new DialLimit();
  #fastestRenewal = Infinity;

  /** `create` returns the endpoint for one address of a host. */
  constructor(hosts: Host[], policy: SilencePolicy, create: (host: Host, index: number) => E) {
    this.#hosts = hosts;
    this.#policy = policy;
    this.#create = create;
    this.#list = hosts.map((host) => create(host, 0));
    this.current = this.#list[0] as E;
  }

  /** The endpoints, including one for each address that a lookup has found. */
  get all(): E[] {
    const list = this.#list;
    for (const host of this.#hosts) {
      let count = list.filter((endpoint) => endpoint.host === host).length;
      while (count < host.addresses.length && list.length < MAX_ENDPOINTS) list.push(this.#create(host, count++));
    }
    return list;
  }

  /** Whether the current endpoint has not failed since the last success. */
  get isUntried(): boolean {
    return !this.#failed.includes(this.current);
  }

  /** Chooses the endpoint for the next attempt, unless another call has already handled the failure. */
  failOver(failed: E, failure: Transient): void {
    if (failed !== this.current) return;
    this.failingSince = Math.min(this.failingSince, now());
    this.#policy.sawSilence ||= failure.silent;
    this.#failed = [...this.#failed.filter((endpoint) => endpoint !== failed), failed];
    const { all } = this;
    const next = all.indexOf(failed) + 1;
    this.current = [...all.slice(next), ...all.slice(0, next)].sort((a, b) => this.#compare(a, b))[0] as E;
    const allConnectedFailed = !this.isUntried && this.current.state === "connected";
    if (allConnectedFailed) for (const endpoint of all) if (endpoint.state !== "connected") endpoint.check();
    // A lone endpoint may be a load balancer, which picks a member for each connection.
    if (all.length === 1 && failure.reason === "NOT_LEADER" && this.#rebalances.allowsDial()) {
      this.#rebalances.failed(failure.message, now());
      failed.closeIdle(Infinity);
    }
  }

  /** Ends a round of failures. */
  recordSuccess(): void {
    if (this.failingSince === Infinity) return;
    this.failingSince = Infinity;
    this.#policy.sawSilence = false;
    this.#failed = [];
  }

  /** Checks the other open connections, because whatever has silenced the current one may have silenced them too. */
  checkStandbys(): void {
    for (const endpoint of this.#standbys()) endpoint.check();
  }

  /** Connects to one more member after a quick renewal. Otherwise all holders would need a handshake right after a failover. */
  connectAhead(renewalTook: number): void {
    this.#fastestRenewal = Math.min(this.#fastestRenewal, renewalTook);
    const isBusy = renewalTook > 2 * this.#fastestRenewal + BUSY_MARGIN;
    if (isBusy || this.all.length <= MAX_STANDBYS) return;
    const standbys = this.#standbys();
    const candidates = standbys.length >= MAX_STANDBYS ? standbys.slice(0, MAX_STANDBYS) : this.#list;
    const due = candidates.filter((endpoint) => endpoint !== this.current && now() - endpoint.lastChecked >= STANDBY_PAUSE);
    due[Math.floor(Math.random() * due.length)]?.check();
  }

  #standbys(): E[] {
    return this.#list.filter((endpoint) => endpoint !== this.current && endpoint.state === "connected");
  }

  /** Each endpoint gets a turn, those in a better state first. After that, the connected ones alternate. */
  #compare(a: E, b: E): number {
    const byHope = Number(this.#isHopeless(a)) - Number(this.#isHopeless(b));
    const byTurn = this.#failed.indexOf(a) - this.#failed.indexOf(b);
    return byHope || byTurn || STATES.indexOf(a.state) - STATES.indexOf(b.state);
  }

  #isHopeless(endpoint: E): boolean {
    return endpoint.state === "unknown" ? this.#failed.includes(endpoint) : endpoint.state !== "connected";
  }
}
