import dns, { type LookupAddress } from "node:dns";
import { isIP, type LookupFunction } from "node:net";
import { Transient } from "./failure.js";

/** How long a dial waits for a lookup, if an earlier one has found addresses. */
const LOOKUP_GRACE = 100;

/** The addresses of one server: at most one of each IP version, the preferred one first. */
type Address = LookupAddress[];

/** A URL as the user wrote it, and the addresses of its host name. */
export class Host {
  addresses: Address[] = [];
  readonly #name: string;
  #lookup?: Promise<void>;
  /** Why the last lookup failed. */
  #error = "";

  constructor(readonly url: string) {
    this.#name = new URL(url).hostname;
  }

  /** Whether a dial has to wait for the name server. */
  get isUnresolved(): boolean {
    return this.#lookup !== undefined && this.addresses.length === 0;
  }

  /** Returns the lookup option that makes a connection use one of the addresses. */
  lookupFor(index: number): LookupFunction | undefined {
    if (this.#name.startsWith("[") || isIP(this.#name)) return undefined;
    return (_, { all }, callback) => {
      void this.#refresh().then(() => {
        const address = this.addresses[index % this.addresses.length] ?? [];
        const [preferred] = address;
        if (!preferred) callback(new Transient(`the DNS lookup failed: ${this.#error}`, { unsent: true }), []);
        else if (all) callback(null, address);
        else callback(null, preferred.address, preferred.family);
      });
    };
  }

  /** All dials share a lookup, which finishes even if they give up. */
  #refresh(): Promise<void> {
    const lookup = (this.#lookup ??= this.#lookUp());
    if (this.addresses.length === 0) return lookup;
    return Promise.race([lookup, new Promise<void>((resolve) => setTimeout(resolve, LOOKUP_GRACE))]);
  }

  /** Keeps the last addresses if the name server fails, but not if the name is gone. */
  async #lookUp(): Promise<void> {
    try {
      const found = await dns.promises.lookup(this.#name, { all: true });
      this.addresses = pair(keepOrder(this.addresses.flat(), found));
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      if (code === "ENOTFOUND") this.addresses = [];
      this.#error = message;
    }
    this.#lookup = undefined;
  }
}

/** Returns the found addresses, the known ones first, so that a rotating name server does not reorder the endpoints. */
function keepOrder(known: LookupAddress[], found: LookupAddress[]): LookupAddress[] {
  const kept = known.filter((old) => found.some(({ address }) => address === old.address));
  return [...new Map([...kept, ...found].map((entry) => [entry.address, entry])).values()];
}

/** Pairs the IPv6 and IPv4 addresses of a name, which usually belong to the same servers. */
function pair(found: LookupAddress[]): Address[] {
  const preferred = found.filter(({ family }) => family === found[0]?.family);
  const others = found.filter((entry) => !preferred.includes(entry));
  return Array.from({ length: Math.max(preferred.length, others.length) }, (_, i) => [preferred[i], others[i]].filter((entry) => entry !== undefined));
}
