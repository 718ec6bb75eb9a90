// More calls than the server has HTTP connections, without the stream.

import assert from "node:assert/strict";
import http from "node:http";
import { test, type TestContext } from "node:test";
import type { Distlock } from "@distlock/client";
import { connect as connectWith, listen, serve } from "./helpers.mjs";

const connect = (t: TestContext, url: string): Distlock => connectWith(t, url, { unary: true });
const range = (length: number): number[] => Array.from({ length }, (_, i) => i);

/** Returns a function that waits for more requests to join a queue. */
async function arrivals(client: Distlock, prefix: string): Promise<(count: number) => Promise<void>> {
  const events = client.watch(prefix, { fromRevision: (await client.get(prefix)).revision + 1 });
  return async (count) => {
    while (count > 0) if ((await events.next()).value?.kind === "queued") count--;
  };
}

for (const kind of ["implicit", "explicit"]) {
  test(`waiters with ${kind} leases keep their order, and block no other call`, async (t) => {
    const server = await serve(t, "--max-connections", "680"); // 85 HTTP connections
    const [client, other] = [connect(t, server.url), connect(t, server.url)];
    const source = kind === "explicit" ? await client.lease() : client;
    const holder = await other.acquire("job");
    const queued = await arrivals(other, "job");
    const order: string[] = [];
    const jobs = [];
    for (const [group, from, count] of [["a", source, 90], ["b", other, 1], ["c", source, 10]] as const) {
      jobs.push(...range(count).map(() => from.using("job", {}, () => order.push(group))));
      await queued(count);
    }
    await source.using("free", {}, () => undefined);
    await assert.rejects(source.acquire("job", { wait: "200ms" }), { reason: "WAIT_TIMEOUT" });
    await holder.release();
    await Promise.all(jobs);
    assert.equal(order.join(""), `${"a".repeat(90)}b${"c".repeat(10)}`);
  });

  test(`a waiter with an ${kind} lease and no connection gets its grant`, async (t) => {
    const server = await serve(t, "--max-connections", "680");
    const [client, other] = [connect(t, server.url), connect(t, server.url)];
    const source = kind === "explicit" ? await client.lease() : client;
    const holders = [];
    for (const i of range(90)) holders.push(await other.acquire(`job/${i}`));
    const queued = await arrivals(other, "job/");
    const waits = range(90).map((i) => source.acquire(`job/${i}`));
    await queued(90);
    for (const i of [40, 50]) await Promise.all([holders[i].release(), waits[i]]);
    await Promise.all([other.close(), ...waits]);
  });
}

test("waiters that the server has no room for try again", async (t) => {
  const server = await serve(t, "--max-connections", "160"); // 15 of 20 HTTP connections may wait
  const client = connect(t, server.url);
  const holder = await client.acquire("job");
  const jobs = range(18).map(() => client.using("job", {}, () => undefined));
  await assert.rejects(client.acquire("job", { wait: "500ms" }), { reason: "WAIT_TIMEOUT" });
  await Promise.all([holder.release(), ...jobs]);
});

test("a burst of calls opens few connections", async (t) => {
  let connections = 0;
  const server = http.createServer((_, response) => response.end('{"live":true}')).on("connection", () => connections++);
  const client = connect(t, `http://127.0.0.1:${await listen(t, server)}`);
  await Promise.all(range(200).map(() => client.checkToken("a", 1)));
  assert.ok(connections <= 20, `${connections} connections, want at most 20`);
});
