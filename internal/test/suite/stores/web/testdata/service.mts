// Adds the driver's routes to docs/examples/express.
import { setTimeout } from "node:timers/promises";
import type { Lock } from "@distlock/client";
import { app, client, retryLater } from "./app.mjs";

const wait = "5s";
const longHolds: Record<string, Lock> = {};

async function work(id: string, slot = 0): Promise<void> {
  const response = await fetch(`http://${process.env.DRIVER_ADDRESS}/${id}/${slot}`);
  await response.text();
}

app.post("/slots/:id", async (request, response) => {
  await client.using("slots", { wait, limit: 3 }, (_signal, lock) => work(request.params.id, lock.slots()[0]));
  response.end();
});

app.post("/jobs/:name/:id", async (request, response) => {
  const caller = new AbortController();
  response.on("close", () => caller.abort());
  await client.using(`jobs/${request.params.name}`, { wait, signal: caller.signal }, () => work(request.params.id));
  response.end();
});

app.post("/streams/:name", async (request, response) => {
  await using lock = await client.acquire(`jobs/${request.params.name}`, { wait });
  while (!response.destroyed) {
    response.write("line\n");
    await setTimeout(10, undefined, { signal: lock.signal });
  }
});

app.post("/long/:name", async (request, response) => {
  const { name } = request.params;
  longHolds[name] ??= await client.acquire(`long/${name}`, { ttl: "10s" });
  longHolds[name].check();
  response.end();
});

app.use(retryLater);
