// Measures the client's CPU time against a running server: node bench.mjs [URL [HOLDS [MODULE]]].
// Ten times the holds under one lease should cost at most 15 times the CPU.
const [url = "http://localhost:50080", holds = "2000", module = "./dist/index.mjs"] = process.argv.slice(2);
const { Distlock } = await import(module);
const client = new Distlock(url, { timeout: "1m", onWarning: () => undefined });
const print = (line) => process.stdout.write(`${line}\n`);

/** Calls work(0) to work(count - 1), and returns the CPU seconds of both threads. */
async function cpu(count, concurrency, work) {
  const before = process.cpuUsage();
  let next = 0;
  await Promise.all(Array.from({ length: concurrency }, async () => {
    while (next < count) await work(next++);
  }));
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1e6;
}

async function underOneLease(count, ttl, atMost) {
  const lease = await client.lease({ ttl });
  const locks = [];
  const acquire = await cpu(count, 16, async (i) => (locks[i] = await lease.acquire(`bench/${i}`, { atMost })));
  const release = await cpu(count, 16, (i) => locks[i].release());
  await lease.release();
  return { acquire, release };
}

const count = Number(holds);
const cycle = (i) => client.using(`bench/${i}`, {}, () => undefined);
await cpu(count, 16, cycle); // warms up the compiler
print(`uncontended: ${Math.round(((await cpu(count, 16, cycle)) / count) * 1e6)} µs per acquisition and release`);
for (const [ttl, atMost] of [["30s"], ["30s", "1h"], ["1h", "30m"]]) {
  const [few, many] = [await underOneLease(count, ttl, atMost), await underOneLease(10 * count, ttl, atMost)];
  const costs = Object.keys(few).map((step) => `${step} ${few[step].toFixed(2)} s, ${many[step].toFixed(2)} s (${(many[step] / few[step]).toFixed(1)}x)`);
  print(`ttl ${ttl}, atMost ${atMost ?? "none"}, ${count} and ${10 * count} holds: ${costs.join("; ")}`);
}
await client.close();
