// A reverse proxy in front of members, and certificates for it and for them.

import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { createServer as createTlsServer } from "node:https";
import { BINARY } from "./cluster.js";

/**
 * Starts a proxy that ends with the test, and returns its URL.
 * @param {import("node:test").TestContext} test
 * @param {(path: string, headers: import("node:http").IncomingHttpHeaders) => string} route returns
 *   the URL for a request, and may change its headers
 * @param {import("node:https").ServerOptions} [tls]
 */
export async function startProxy(test, route, tls) {
  /** @type {import("node:http").RequestListener} */
  const forward = (incoming, outgoing) => {
    const { url = "", method, headers } = incoming;
    const upstream = request(route(url, headers), { method, headers }, (response) =>
      response.pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers)),
    );
    incoming.pipe(upstream).on("error", () => outgoing.destroy());
  };
  const server = tls ? createTlsServer(tls, forward) : createServer(forward);
  await once(server.listen(0, "127.0.0.1"), "listening");
  test.after(() => server.close().closeAllConnections());
  const { port } = /** @type {{ port: number }} */ (server.address());
  return `${tls ? "https" : "http"}://127.0.0.1:${port}`;
}

/** Runs `raft-kv cert` for m1, and returns the folder of its files. @param {string} cwd */
export function issueCertificates(cwd) {
  execFileSync(BINARY, ["cert", "--member", "m1=127.0.0.1"], { cwd, stdio: "ignore" });
  return `${cwd}/raft-kv-certs`;
}
