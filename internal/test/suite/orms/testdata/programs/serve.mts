import { createInterface } from "node:readline";
import { Distlock, type Lock } from "@distlock/client";

/** Acquires the lock, and prints the outcome of pay for each input line. */
export async function serve(pay: (lock: Lock) => Promise<void>, sqlstate: (error: any) => string | undefined): Promise<void> {
  const lock = await new Distlock(process.env.DISTLOCK_URL!, { unary: true }).acquire("billing", { shared: true, ttl: "1h" });
  for await (const _ of createInterface({ input: process.stdin })) {
    console.log(await pay(lock).then(() => "ok", (error) => sqlstate(error) ?? Promise.reject(error)));
  }
}
