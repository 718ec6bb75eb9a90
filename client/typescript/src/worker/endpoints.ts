// Keeps the list of a client's endpoints, and dials them as its Choice decides.

import { now } from "../clock.js";
import { DialLimit, MAX_REBALANCE_PAUSE } from "./backoff.js";
import { Choice, MAX_STANDBYS, type State } from "./choice.js";
import type { Transient } from "./failure.js";
import type { Host } from "./host.js";
import type { Circumstances } from "./silence.js";

/** Limits the endpoints that lookups add. */
const MAX_ENDPOINTS = 32;
/** The time between health checks of an endpoint that no call needs. They keep its connection open. */
const STANDBY_PAUSE = 15_000;

/** The members of an endpoint that the list needs. */
export interface Candidate {
  readonly host: Host;
  readonly state: State;
  readonly lastChecked: number;
  /** Sends a health check, if the endpoint has a connection or a dial is due. */
  dialAhead(): void;
  closeIdle(since: number): void;
}

export class Endpoints<E extends Candidate> extends Choice<E> {
  /** The first failure since the last success. */
  failingSince = Infinity;
  readonly #hosts: Host[];
  readonly #circumstances: Circumstances;
  readonly #create: (host: Host, index: number) => E;
  readonly #rebalances = new DialLimit(MAX_REBALANCE_PAUSE);

  /** `create` returns the endpoint for one address of a host. */
  constructor(hosts: Host[], circumstances: Circumstances, create: (host: Host, index: number) => E) {
    super(hosts.map((host) => create(host, 0)));
    this.#hosts = hosts;
    this.#circumstances = circumstances;
    this.#create = create;
    circumstances.isLone = hosts.length === 1;
  }

  /** Adds an endpoint for each new address that a lookup has found, and returns all endpoints. */
  update(): E[] {
    const list = this.endpoints;
    for (const host of this.#hosts) {
      let count = list.filter((endpoint) => endpoint.host === host).length;
      while (count < host.addresses.length && list.length < MAX_ENDPOINTS) list.push(this.#create(host, count++));
    }
    return list;
  }

  /** Chooses the endpoint for the next attempt, unless another call has already handled the failure. */
  handleFailure(failed: E, failure: Transient): void {
    if (failed !== this.current) return;
    this.failingSince = Math.min(this.failingSince, now());
    this.#circumstances.sawSilence ||= failure.silent;
    this.update();
    for (const endpoint of this.failOver()) endpoint.dialAhead();
    // A lone host may be a load balancer, which picks a member for each connection.
    const hasNoLeader = failure.reason === "NOT_LEADER" && this.hasFailed(this.current);
    if (hasNoLeader && this.#circumstances.isLone && this.#rebalances.allow(now())) failed.closeIdle(Infinity);
  }

  /** Ends a round of failures. */
  recordSuccess(): void {
    if (this.failingSince === Infinity) return;
    this.failingSince = Infinity;
    this.#circumstances.sawSilence = false;
    this.#rebalances.reset();
    this.endRound();
  }

  /** Checks the other open connections, because whatever has silenced the current one may have silenced them too. */
  probeStandbys(): void {
    for (const endpoint of this.standbys) endpoint.dialAhead();
  }

  /** Connects to one more member after a quick renewal. Otherwise all holders would need a handshake right after a failover. */
  afterRenewal(renewalTook: number): void {
    if (!this.renewed(renewalTook)) return;
    const all = this.update();
    const candidates = this.needsStandby ? all : this.standbys.slice(0, MAX_STANDBYS);
    const due = candidates.filter((endpoint) => endpoint !== this.current && now() - endpoint.lastChecked >= STANDBY_PAUSE);
    due[Math.floor(Math.random() * due.length)]?.dialAhead();
  }
}
