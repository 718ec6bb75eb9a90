import assert from "node:assert/strict";
import http from "node:http";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { connect, listen, serve } from "./helpers.mjs";

const CASES = [
  { cluster: "at level 17", status: 200, body: '{"level":17}', isOld: false, want: [true] },
  { cluster: "at level 16", status: 200, body: '{"level":16}', isOld: true, want: [false] },
  { cluster: "that an older one replaces", status: 200, body: '{"level":17}', isOld: true, want: [true, false] },
  { cluster: "behind a proxy without a route for its status", status: 404, body: "", isOld: false, want: [false] },
];
const REJECTION = JSON.stringify({ code: 3, reason: "INVALID_ARGUMENT", message: "standby: unknown field", problem: { field: "standby" } });

for (const { cluster, status, body, isOld, want } of CASES) {
  test(`an election works in a cluster ${cluster}`, async (t) => {
    const server = await serve(t);
    const declared: boolean[] = [];
    const forward = async (request: http.IncomingMessage, response: http.ServerResponse): Promise<void> => {
      if (request.url?.startsWith("/v1/cluster/status")) return void response.writeHead(status).end(body);
      const sent = await text(request);
      const isStandby = sent.includes('"standby":true');
      if (request.url === "/v1/locks/acquire") declared.push(isStandby);
      if (isOld && isStandby) return void response.writeHead(400).end(REJECTION);
      const answer = await fetch(server.url + request.url, { method: request.method, headers: { "content-type": "application/json" }, body: sent || undefined });
      response.writeHead(answer.status).end(await answer.text());
    };
    const port = await listen(t, http.createServer((request, response) => void forward(request, response).catch(() => response.destroy())));
    const client = connect(t, `http://127.0.0.1:${port}`, { unary: true });
    assert.equal(await client.elect("leader", {}, () => "led"), "led");
    assert.deepEqual(declared, want);
  });
}
