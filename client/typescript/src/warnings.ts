// The default for the option onWarning.

import { now } from "./clock.js";
import type { Warning } from "./info.js";

/** An outage delays the renewals of all locks, so only this many are named in each period. */
const MAX_LATE_LOCKS = 10;
const PERIOD = 60_000;
const OMITTED = "more locks will be lost unless a renewal succeeds; omitting their warnings for up to a minute (set onWarning to receive all)";

/** Returns a function that passes one client's warnings to process.emitWarning. */
export function warningPrinter(): (warning: Warning) => void {
  const named = new Set<string>();
  let periodEnd = -Infinity;
  let isOmitting = false;
  return ({ kind, message, names }) => {
    if (kind !== "late-renewal") return print(message);
    if (now() >= periodEnd) {
      periodEnd = now() + PERIOD;
      named.clear();
      isOmitting = false;
    }
    const subject = names[0] ?? message; // a lease may have no locks
    if (named.size < MAX_LATE_LOCKS) named.add(subject);
    if (named.has(subject)) return print(message);
    if (!isOmitting) print(OMITTED);
    isOmitting = true;
  };
}

export function print(message: string): void {
  process.emitWarning(message, "DistlockWarning");
}
