/** A number of milliseconds, or a string with units, such as "500ms", "10s" or "1h30m". */
export type Duration = number | string;

const UNITS: Record<string, number> = { ns: 1e-6, us: 1e-3, µs: 1e-3, ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const PART = /(\d+(?:\.\d+)?)(ns|us|µs|ms|s|m|h|d)/g;
/** The last result, because a program tends to repeat one duration. */
let last = { text: "", milliseconds: NaN };

/** Converts a duration in Go syntax to milliseconds, or to NaN if it is malformed. The server omits zero durations. */
export function parseDuration(text?: string): number {
  if (text === undefined) return 0;
  if (text !== last.text) last = { text, milliseconds: parse(text) };
  return last.milliseconds;
}

function parse(text: string): number {
  if (text === "" || text.replace(PART, "") !== "") return NaN;
  let total = 0;
  for (const [, amount, unit = ""] of text.matchAll(PART)) total += Number(amount) * (UNITS[unit] ?? NaN);
  return total;
}

/** Converts milliseconds to the server's syntax. */
export function formatDuration(milliseconds: number): string {
  return `${Math.ceil(milliseconds)}ms`;
}
