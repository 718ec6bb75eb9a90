// Failover, cluster IDs, and watches across reconnects.

import assert from "node:assert/strict";
import net from "node:net";
import { test } from "node:test";
import { OutOfRangeError, type Warning } from "@distlock/client";
import { aborted, binary, connect, event, listen, proxy, run, serve, tempDir } from "./helpers.mjs";

test("a lock, a waiter and a watch survive a frozen leader", async (t) => {
  // The listener keeps other processes from taking the port, which the members use at other loopback addresses.
  const port = await listen(t, net.createServer());
  const peers = [2, 3, 4].map((host) => `127.0.0.${host}:${port}`);
  const initial = peers.map((peer, i) => `n${i}=${peer}`).join();
  const members = await Promise.all(peers.map((peer, i) => serve(t, "--data-dir", tempDir(), "--node-id", `n${i}`, "--peer-address", peer, "--initial-cluster", initial)));
  await connect(t, members[0].url, { timeout: "1h" }).get("job");
  const status = (await (await fetch(`${members[0].url}/v1/cluster/status`)).json()) as { leader: string };
  const leader = members[Number(status.leader.slice(1))];
  const client = connect(t, [leader, ...members.filter((member) => member !== leader)].map(({ url }) => url), { timeout: "1h" });

  const first = await client.acquire("job", { ttl: "10m" });
  const events = client.watch("job", { fromRevision: (await client.get("job")).revision + 1 });
  const waiting = client.acquire("job", { ttl: "10m" });
  const queued = (await events.next()).value;
  leader.signal("SIGSTOP");
  await first.release();
  const second = await waiting;
  assert.equal(second.leaseId, queued?.leaseId);
  assert.deepEqual([(await events.next()).value?.kind, (await events.next()).value?.token], ["ended", second.token]);
  await client.close();
});

test("a watch resumes without gaps or repeats, or fails with OutOfRangeError", async (t) => {
  const [server, restarted] = [await serve(t), await serve(t)];
  const route = await proxy(t, server);
  const [watcher, writer] = [connect(t, route.url), connect(t, server.url)];
  const events = watcher.watch("n/", { fromRevision: (await writer.get("n/")).revision + 1 });
  for (const name of ["n/1", "n/2", "n/3"]) {
    await writer.acquire(name);
    assert.equal((await events.next()).value?.name, name);
    route.redirect(server);
  }
  await events.return();
  await assert.rejects(event(connect(t, restarted.url), "n/", "granted", 0), OutOfRangeError);
});

test("a different cluster loses the locks, and its own holds are left alone", async (t) => {
  // Both clusters are restored from one backup, so that they issue the same numbers.
  const backup = `${tempDir()}/backup`;
  assert.equal((await serve(t, "--data-dir", tempDir())).blockOn("cluster", "backup", backup), 0);
  const [old, fresh] = await Promise.all([tempDir(), tempDir()].map(async (dir) => {
    await run(binary, ["cluster", "restore", backup, "--data-dir", dir, "--above", String(10 ** 15), "--holders-stopped"]);
    return serve(t, "--data-dir", dir);
  }));
  const route = await proxy(t, old);
  const warnings: Warning[] = [];
  const client = connect(t, route.url, { onWarning: (warning) => warnings.push(warning) });
  const [mine, theirs] = [await client.acquire("job", { ttl: "1h" }), await connect(t, fresh.url).acquire("job", { ttl: "1h" })];
  const bystander = await client.acquire("other", { ttl: "1h" });
  assert.deepEqual([mine.leaseId, mine.token], [theirs.leaseId, theirs.token]);
  const events = client.watch("job", { fromRevision: 10 ** 15 + 1 });
  await events.next();

  route.redirect(fresh);
  await assert.rejects(mine.release(), { name: "LostError", cause: "expired" });
  assert.match(String(await aborted(bystander.signal)), /cluster \w+ responded instead of/);
  await assert.rejects(events.next(), OutOfRangeError);
  assert.equal(await client.checkToken("job", theirs.token), true);
  assert.deepEqual(warnings.map(({ kind }) => kind), ["other-cluster"]);
  await client.close();
});
