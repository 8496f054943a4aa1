// Polls one member for the state of all, and moves to another if it fails or has no leader.

import { credentials, storeCredentials } from "../api/credentials.js";
import { Endpoint, endpoints, preferred } from "../api/endpoints.js";
import { Code, hasCode, needsLogin } from "../api/http.js";
import { identity } from "../api/identity.js";
import { gather } from "../api/monitor.js";
import { poll } from "../lib/poll.js";
import { current, notifyClusterChange, recordGathered } from "./state.js";

/** Short enough to show the death of a member within a second. */
const INTERVAL_MILLISECONDS = 300;
const TIMEOUT_MILLISECONDS = 2500;

/** Fetches the state from the member that served the page; throws if that fails. */
export async function contactOwnMember() {
  const [own] = endpoints;
  // The first call discards a stored token that another cluster has issued.
  const first = await gather(own).catch((error) =>
    hasCode(error, Code.OTHER_CLUSTER) ? gather(own) : Promise.reject(error),
  );
  identity.clusterId = first.all[0].clusterId;
  const { user, token, history } = credentials;
  if (token) storeCredentials(user, token, identity.clusterId, history);
  record(own, first);
}

/** Starts polling. */
export async function trackCluster() {
  const [own] = endpoints;
  poll(undefined, INTERVAL_MILLISECONDS, async () => {
    const [used] = preferred();
    const others = endpoints.filter((it) => it !== own && it !== used);
    for (const other of others) other.isUp = false;
    if (!(await refresh(used))) {
      const calls = others
        .filter(advertiser)
        .map(async (it) => (await refresh(it)) || Promise.reject());
      await Promise.any(calls).catch(() => {});
      // Calls that wait at the failed member can move now.
      if (!used.isUp) used.markDown();
    }
    notifyClusterChange();
  });
  poll(undefined, INTERVAL_MILLISECONDS, () => own === preferred()[0] || refresh(own));
  for (const origin of await allowedOrigins()) endpoints.push(new Endpoint(origin));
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

/** Returns whether the member responds, and has a leader. @param {Endpoint} endpoint */
async function refresh(endpoint) {
  const signal = AbortSignal.timeout(TIMEOUT_MILLISECONDS);
  try {
    // Behind a port forward, an advertised URL such as `localhost:2379` may lead to any server.
    if (!endpoint.memberId && credentials.token) await endpoint.verify(signal);
    record(endpoint, await gather(endpoint, signal));
  } catch (error) {
    // Only the preferred member opens the login.
    if (!needsLogin(error) || endpoint !== preferred()[0]) endpoint.markDown();
  }
  return endpoint.isUp && endpoint.hasLeader;
}

/** @param {Endpoint} endpoint @param {Awaited<ReturnType<typeof gather>>} fresh */
function record(endpoint, fresh) {
  const [{ memberId, leader }] = fresh.all;
  Object.assign(endpoint, { memberId, isUp: true, hasLeader: Boolean(leader) });
  if (endpoint === preferred()[0]) recordGathered(fresh);
}
