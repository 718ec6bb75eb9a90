// Reads a client's settings from the command line's environment variables, by the same rules.

import { oneToken } from "./credentials.js";
import { parseDuration } from "./duration.js";
import { invalid } from "./errors.js";
import type { Warning } from "./info.js";
import type { ClientOptions, TlsFiles } from "./options.js";
import * as validate from "./validate.js";

export const DEFAULT_URL = "http://localhost:50080";

/** Returns the URLs, and the options with their gaps filled in. */
export function fromEnvironment(options: ClientOptions): [string[], ClientOptions] {
  const { tls = tlsFiles(), timeout = callTimeout() } = options;
  const hasToken = options.tokenFile !== undefined || options.bearerToken !== undefined;
  return [urls(tls ? "https" : "http"), { ...options, tls, timeout, ...(hasToken ? {} : token()) }];
}

function token(): ClientOptions {
  const { DISTLOCK_TOKEN_FILE: file, DISTLOCK_BEARER_TOKEN: value } = process.env;
  if (file && value) throw invalid("DISTLOCK_BEARER_TOKEN", "must not be set together with DISTLOCK_TOKEN_FILE; unset one");
  return value ? { bearerToken: oneToken("DISTLOCK_BEARER_TOKEN", value) } : { tokenFile: file || undefined };
}

/** Returns the warning for a client of the default URL, if the environment names another server. */
export function ignoredVariable(): Warning | undefined {
  const [name, port] = process.env.DISTLOCK_URL ? ["DISTLOCK_URL", 50080] : ["DISTLOCK_ENDPOINTS", 50051];
  const value = process.env[name];
  const defaultAddress = new RegExp(`^(http://)?(localhost|127\\.0\\.0\\.1|\\[::1\\]):${port}/?$`);
  if (!value || value.split(",").some((address) => defaultAddress.test(address.trim()))) return undefined;
  return { kind: "ignored-variable", message: `using ${DEFAULT_URL}, although ${name} names another server; call Distlock.fromEnv to use it`, names: [] };
}

/** It uses the default only if nothing suggests that another server is meant. */
function urls(scheme: string): string[] {
  const { DISTLOCK_URL: list, DISTLOCK_ENDPOINTS: endpoints, DISTLOCK_CONTEXT: context } = process.env;
  if (list !== undefined) return validate.endpoints(list, "DISTLOCK_URL");
  if (endpoints === undefined && context !== undefined) throw invalid("DISTLOCK_CONTEXT", "only the command line reads contexts; set DISTLOCK_URL");
  if (endpoints === undefined && process.env.DISTLOCK_ENDPOINT) throw invalid("DISTLOCK_ENDPOINT", "does not select a server; set DISTLOCK_ENDPOINTS instead");
  return (endpoints ?? "localhost:50051").split(",").map((endpoint) => {
    validate.singleEndpoint("DISTLOCK_ENDPOINTS", endpoint);
    // With another gRPC port, the default HTTP port may belong to a different cluster on the same host.
    const host = /^([\w.-]+|\[[\da-f:.]+\]):50051$/i.exec(endpoint.trim())?.[1];
    if (!host) throw invalid("DISTLOCK_ENDPOINTS", `the HTTP address of ${JSON.stringify(endpoint)} is unknown; set DISTLOCK_URL to the servers' URLs`);
    return `${scheme}://${host}:50080`;
  });
}

function tlsFiles(): TlsFiles | undefined {
  const [ca, cert, key] = ["CA", "CERT", "KEY"].map((name) => process.env[`DISTLOCK_TLS_${name}`] || undefined);
  const flag = process.env.DISTLOCK_TLS || "false";
  const enabled = ["1", "t", "T", "true", "True", "TRUE"].includes(flag);
  if (!enabled && !["0", "f", "F", "false", "False", "FALSE"].includes(flag)) {
    throw invalid("DISTLOCK_TLS", `must be true or false; got ${JSON.stringify(flag)}`);
  }
  if (!cert !== !key) throw invalid("DISTLOCK_TLS_CERT", "must be set together with DISTLOCK_TLS_KEY");
  return enabled || ca || cert ? { ca, cert, key } : undefined;
}

/** Unlike the timeout option, the variable counts a plain number as seconds. */
function callTimeout(): number | undefined {
  const text = process.env.DISTLOCK_TIMEOUT;
  if (!text) return undefined;
  const milliseconds = /^\d*\.?\d+$/.test(text) ? 1000 * Number(text) : parseDuration(text);
  if (!(milliseconds > 0)) throw invalid("DISTLOCK_TIMEOUT", `must be a duration above 0, such as 10s; got ${JSON.stringify(text)}`);
  return milliseconds;
}
