// A server for an application's tests. Import it from "@distlock/client/testing".

/// <reference lib="esnext.disposable" preserve="true" />

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import type { Socket } from "node:net";
import { createInterface } from "node:readline";

const INSTALL_ADVICE =
  "add distlock to PATH, or set DISTLOCK_BINARY. To build it with Docker, " +
  "see https://github.com/distlock/distlock/blob/main/docs/install.md#build-the-binary-with-docker";

export interface TestServer extends AsyncDisposable {
  /** The HTTP address, for `new Distlock`. */
  url: string;
  /** The gRPC address, for the command line and the other clients. */
  endpoint: string;
  /** Stops the server, and waits until it has exited. */
  close(): Promise<void>;
}

/**
 * Starts an in-memory server on free ports, with any extra flags. It runs $DISTLOCK_BINARY, or
 * distlock from the PATH. The server does not keep this process alive, and ends with it.
 */
export async function startServer(...flags: string[]): Promise<TestServer> {
  const binary = process.env.DISTLOCK_BINARY || "distlock";
  // The variables for a developer's own cluster must not configure this server.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("DISTLOCK_")));
  const args = ["serve", "--in-memory", "--address", "127.0.0.1", "--port", "0", "--http-address", "127.0.0.1:0", ...flags];
  args.push("--log-level=info"); // a higher level would hide the line with the addresses
  const child = spawn(binary, args, { env, stdio: ["ignore", "ignore", "pipe"] });
  await once(child, "spawn").catch((cause: Error) => {
    throw new Error(`cannot run ${binary} (${cause.message}); ${INSTALL_ADVICE}`, { cause });
  });
  const kill = (): void => void child.kill("SIGKILL");
  process.once("exit", kill);
  const watchdog = runWatchdog(child).catch(() => undefined); // without a shell, only the exit handler is left
  const exited = once(child, "exit").then(() => {
    process.off("exit", kill);
    return watchdog;
  });
  const close = (): Promise<void> => {
    child.ref();
    kill();
    return exited;
  };

  let log = "";
  for await (const line of createInterface({ input: child.stderr })) {
    log += `${line}\n`;
    if (!line.includes("distlock serves")) continue;
    const { address, http } = JSON.parse(line.slice(line.indexOf("{"))) as { address: string; http: string };
    child.unref();
    (child.stderr.on("readable", () => void child.stderr.read()) as Socket).unref(); // discards the rest of the log
    const scheme = flags.some((flag) => flag.startsWith("--tls-cert")) ? "https" : "http";
    return { url: `${scheme}://${http}`, endpoint: address, close, [Symbol.asyncDispose]: close };
  }
  throw new Error(`${binary} failed to start:\n${log}`);
}

/**
 * Runs a shell that kills the server when this thread's pipe to it closes, and returns when the shell has exited.
 * An exit handler is not enough, because Jest gives tests a copy of `process`, and Vitest terminates its workers.
 */
async function runWatchdog(server: ChildProcess): Promise<void> {
  if (process.platform === "win32") return; // Node's job object ends its children
  // It is detached in order to survive a signal to the process group.
  const shell = spawn("/bin/sh", ["-c", `read line; kill -KILL ${server.pid}`], { detached: true, stdio: ["pipe", "ignore", "ignore"] });
  await once(shell, "spawn");
  shell.unref();
  server.once("exit", () => {
    shell.ref();
    shell.kill("SIGKILL"); // the server's process ID may be reused
  });
  await once(shell, "exit");
}
