// Polls each member for its overview, and discovers the members' endpoints.

import { credentials, storeCredentials } from "../api/credentials.js";
import { Endpoint, endpoints, preferred } from "../api/endpoints.js";
import { healthReport } from "../api/health.js";
import { Code, hasCode, needsLogin } from "../api/http.js";
import { identity } from "../api/identity.js";
import { overview } from "../api/monitor.js";
import { poll } from "../lib/poll.js";
import { current, healthReports, notifyClusterChange, overviews } from "./state.js";

/** Short enough to show the death of a member within a second. */
const INTERVAL_MILLISECONDS = 300;
const TIMEOUT_MILLISECONDS = 2500;
/** The pause for an origin that has never responded, as behind a port forward. */
const UNSEEN_INTERVAL_MILLISECONDS = 10_000;

/** Fetches the overview of the member that served the page; throws if that fails. */
export async function contactOwnMember() {
  const [own] = endpoints;
  // The first call discards a stored token that another cluster has issued.
  const first = await overview(own).catch((error) =>
    hasCode(error, Code.OTHER_CLUSTER) ? overview(own) : Promise.reject(error),
  );
  identity.clusterId = first.clusterId;
  const { user, token, history } = credentials;
  if (token) storeCredentials(user, token, first.clusterId, history);
  await record(own, first);
}

/** Starts polling all members that the page's policy lets it contact. */
export async function trackCluster() {
  poll(undefined, INTERVAL_MILLISECONDS, () => refresh(endpoints[0]));
  for (const origin of await allowedOrigins()) {
    const endpoint = new Endpoint(origin);
    endpoints.push(endpoint);
    let retryAt = 0;
    poll(undefined, INTERVAL_MILLISECONDS, async () => {
      if (!isNeeded(endpoint) || performance.now() < retryAt) return;
      await refresh(endpoint);
      const isUnreachable = !endpoint.memberId && advertiser(endpoint)?.isConnected;
      if (isUnreachable) retryAt = performance.now() + UNSEEN_INTERVAL_MILLISECONDS;
    });
  }
}

/** Returns the other origins in `connect-src`, except plain ones that an HTTPS page may not use. */
async function allowedOrigins() {
  const response = await fetch(location.pathname).catch(() => undefined);
  const policy = response?.headers.get("content-security-policy") ?? "";
  const sources = /connect-src([^;]*)/.exec(policy)?.[1].split(" ") ?? [];
  const isUsable = location.protocol === "https:" ? /^https:/ : /^https?:/;
  const origins = sources.filter((source) => isUsable.test(source)).map(originOf);
  return new Set(origins.filter((origin) => origin && origin !== location.origin));
}

/** @param {string} url */
const originOf = (url) => (URL.canParse(url) ? new URL(url).origin : "");

/** Returns the member that has the endpoint among its client URLs. @param {Endpoint} endpoint */
function advertiser(endpoint) {
  return current().members.find((peer) => peer.clientUrls.map(originOf).includes(endpoint.url));
}

/**
 * Tells whether the endpoint leads to a member that no other endpoint reaches.
 * @param {Endpoint} endpoint
 */
function isNeeded(endpoint) {
  const id = advertiser(endpoint)?.id;
  return endpoint.isUp || (id && !endpoints.some((other) => other.isUp && other.memberId === id));
}

/** @param {Endpoint} endpoint */
async function refresh(endpoint) {
  const signal = AbortSignal.timeout(TIMEOUT_MILLISECONDS);
  try {
    // Behind a port forward, an advertised URL such as `localhost:2379` may lead to any server.
    if (!endpoint.memberId && credentials.token) await endpoint.verify(signal);
    await record(endpoint, await overview(endpoint, signal), signal);
  } catch (error) {
    // Only the preferred member opens the login. The last report of another one would go stale.
    if (!needsLogin(error) || endpoint !== preferred()[0]) endpoint.markDown();
  }
  notifyClusterChange();
}

/**
 * Stores an overview together with the member's health, so that no member is shown unjudged.
 * @param {Endpoint} endpoint @param {import("../api/monitor.js").Overview} fresh
 * @param {AbortSignal} [signal]
 */
async function record(endpoint, fresh, signal) {
  healthReports.set(fresh.memberId, await healthReport(endpoint, signal));
  overviews.set(fresh.memberId, fresh);
  Object.assign(endpoint, {
    memberId: fresh.memberId,
    isUp: true,
    hasLeader: Boolean(fresh.leader),
  });
}
