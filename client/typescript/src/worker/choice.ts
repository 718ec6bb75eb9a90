// Decides which endpoint gets the next attempt, and which ones to dial in advance. It does no I/O.
// client/conformance/rules/choice.txt specifies it.

/** In a cluster of three, one of them is the next leader. */
export const MAX_STANDBYS = 2;
/** The servers are busy if a renewal takes this much more than twice the fastest. */
const BUSY_MARGIN = 50;

/** An endpoint's connection state, from best to worst. */
export const STATES = ["ready", "idle", "down", "silent"] as const;
export type State = (typeof STATES)[number];

export class Choice<E extends { readonly state: State }> {
  current: E;
  /** The endpoints that have failed since the last success, the most recent one last. */
  #failed: E[] = [];
  #fastestRenewal = Infinity;

  constructor(readonly endpoints: E[]) {
    this.current = endpoints[0] as E;
  }

  /** Whether an endpoint has failed since the last success. */
  hasFailed(endpoint: E): boolean {
    return this.#failed.includes(endpoint);
  }

  /** The ready endpoints besides the current one. */
  get standbys(): E[] {
    return this.endpoints.filter((endpoint) => endpoint !== this.current && endpoint.state === "ready");
  }

  /** False for fewer than three endpoints, which are not a cluster that can fail over. */
  get needsStandby(): boolean {
    return this.endpoints.length > MAX_STANDBYS && this.standbys.length < MAX_STANDBYS;
  }

  /** Leaves the current endpoint. Once all ready ones have failed, it returns the others, to be dialed in the background. */
  failOver(): E[] {
    const { endpoints, current } = this;
    this.#failed = [...this.#failed.filter((endpoint) => endpoint !== current), current];
    const i = endpoints.indexOf(current);
    this.current = [...endpoints.slice(i), ...endpoints.slice(0, i)].sort((a, b) => this.#compare(a, b))[0] as E;
    if (!this.hasFailed(this.current) || this.current.state !== "ready") return [];
    return endpoints.filter((endpoint) => endpoint.state !== "ready");
  }

  endRound(): void {
    this.#failed = [];
  }

  /** Reports whether a renewal was quick. Only then may the client open another connection. */
  renewed(took: number): boolean {
    this.#fastestRenewal = Math.min(this.#fastestRenewal, took);
    return took <= 2 * this.#fastestRenewal + BUSY_MARGIN;
  }

  /** Each endpoint gets a turn, those in a better state first. After that, the ready ones alternate. */
  #compare(a: E, b: E): number {
    const byLastResort = Number(this.#isLastResort(a)) - Number(this.#isLastResort(b));
    const byTurn = this.#failed.indexOf(a) - this.#failed.indexOf(b);
    return byLastResort || byTurn || STATES.indexOf(a.state) - STATES.indexOf(b.state);
  }

  #isLastResort(endpoint: E): boolean {
    return endpoint.state === "idle" ? this.hasFailed(endpoint) : endpoint.state !== "ready";
  }
}
