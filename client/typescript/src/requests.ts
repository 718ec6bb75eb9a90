// Encodes the caller's requests for the mailbox. A request is JSON, in which a deadline is only the number of its cell.
// The deadline's page precedes the request as a message of its own, unless the previous deadline was on the same page.
// So does the shared memory in a request's argument `memory`.

import type { MessagePort } from "node:worker_threads";
import { syncClock, timestamp } from "./clock.js";
import { Deadline } from "./deadline.js";
import { Mailbox } from "./mailbox.js";
import type { Handle, Request } from "./messages.js";

/** An array, because keys and fractions are slow to encode. The timestamp is rounded down, so that the worker's clock never leads. */
type Encoded = [id: number, operation: Request["operation"], timestamp: number, args?: { handle?: { deadline: unknown }; memory?: unknown }];

/** What JSON cannot share: a page of deadlines, or a request's memory. */
type Shared = BigInt64Array | SharedArrayBuffer;

export class RequestSender {
  readonly #mailbox: Mailbox<Shared>;
  #page?: BigInt64Array;

  constructor(port: MessagePort) {
    this.#mailbox = new Mailbox(port);
  }

  /** The memory that the worker must pass to receiveRequests. */
  get memory(): SharedArrayBuffer {
    return this.#mailbox.memory;
  }

  send(request: Request): void {
    const args = "args" in request ? (request.args as { handle?: Handle; memory?: SharedArrayBuffer }) : undefined;
    const page = args?.handle?.deadline.page;
    if (page && page !== this.#page) {
      this.#mailbox.send(page);
      this.#page = page;
    }
    if (args?.memory) this.#mailbox.send(args.memory);
    const encoded: Encoded = [request.id, request.operation, Math.floor(timestamp()), args];
    this.#mailbox.send(JSON.stringify(encoded));
  }
}

/** Passes the requests to `receive` in order and in batches, and synchronizes this thread's clock with their timestamps. */
export function receiveRequests(port: MessagePort, memory: SharedArrayBuffer, receive: (requests: Request[]) => void): void {
  let page: BigInt64Array;
  let requestMemory: SharedArrayBuffer | undefined;
  new Mailbox<Shared>(port, memory).listen((messages) => {
    const requests: Request[] = [];
    for (const message of messages) {
      if (typeof message === "string") requests.push(decode(message, page, requestMemory));
      else if (ArrayBuffer.isView(message)) page = message;
      else requestMemory = message;
    }
    if (requests.length > 0) receive(requests);
  });
}

function decode(text: string, page: BigInt64Array, memory?: SharedArrayBuffer): Request {
  const [id, operation, sent, args] = JSON.parse(text) as Encoded;
  syncClock(sent);
  if (args?.handle) args.handle.deadline = new Deadline(page, args.handle.deadline as number);
  if (args?.memory) args.memory = memory;
  return (args ? { id, operation, args } : { id, operation }) as Request;
}
