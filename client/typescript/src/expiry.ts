/** Milliseconds for which servers accept an expired JWT. */
const LEEWAY = 30_000;

/** Milliseconds since 1970. */
interface Schedule {
  warnAt: number;
  expires: number;
}

/** Warns once of each JWT that is still in use when its replacement is overdue. */
export class ExpiryWarning {
  readonly #advice: string;
  readonly #warn: (message: string) => void;
  #token = "";
  #pending?: Schedule;

  constructor(advice: string, warn: (message: string) => void) {
    this.#advice = advice;
    this.#warn = warn;
  }

  check(token: string, now: number): void {
    if (token !== this.#token) {
      this.#token = token;
      this.#pending = schedule(token, now);
    }
    if (!this.#pending || now < this.#pending.warnAt) return;
    const { expires } = this.#pending;
    this.#pending = undefined;
    if (now >= expires + LEEWAY) return; // calls report the expiry
    this.#warn(`the bearer token is expiring at ${new Date(expires).toISOString()}, and locks will be lost soon after: ${this.#advice}`);
  }
}

/** Returns undefined unless the token is a JWT that expires. */
function schedule(token: string, now: number): Schedule | undefined {
  try {
    const { iat, exp } = JSON.parse(Buffer.from(token.split(".")[1] ?? "", "base64url").toString()) as Record<string, unknown>;
    if (typeof exp !== "number" || !Number.isFinite(exp)) return undefined;
    const lifetime = exp - (typeof iat === "number" && iat > 0 ? iat : now / 1000);
    // Kubernetes issues tokens for at least ten minutes, renews them when a fifth is left, and takes
    // up to 90 seconds to update the file.
    const notice = lifetime < 600 ? lifetime / 6 : Math.min(lifetime / 5 - 90, 86_400);
    return { warnAt: (exp - notice) * 1000, expires: exp * 1000 };
  } catch {
    return undefined;
  }
}
