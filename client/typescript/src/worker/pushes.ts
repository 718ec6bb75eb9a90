import type { Table } from "../table.js";
import type { RenewedLease } from "./context.js";
import type { Pushes } from "./stream.js";

/** How many unknown leases are remembered. Most of them have been released, and will never arrive. */
const MAX_EARLY = 10_000;

/** Applies the losses and recalls that the server pushes. Either can overtake the grant that it concerns. */
export class PushRouter {
  readonly #leases: Table<RenewedLease>;
  /** The IDs of unknown leases that have had a push, oldest first. */
  readonly #early = new Set<number>();

  constructor(leases: Table<RenewedLease>) {
    this.#leases = leases;
  }

  apply({ losses = [], recalls = [] }: Pushes): void {
    for (const loss of losses) this.#find(loss.leaseId)?.lossPushed(loss);
    for (const recall of recalls) this.#find(recall.leaseId)?.newsPushed();
  }

  /** Reports whether a push has overtaken the grant of a new lease. */
  overtook(leaseId: number): boolean {
    return this.#early.delete(leaseId);
  }

  #find(leaseId: number): RenewedLease | undefined {
    const lease = this.#leases.get(leaseId);
    if (!lease) this.#early.add(leaseId);
    if (this.#early.size > MAX_EARLY) this.#early.delete(this.#early.values().next().value as number);
    return lease;
  }
}
