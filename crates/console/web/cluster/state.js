// The state of the cluster, combined from the last overview of each member.

import { endpoints } from "../api/endpoints.js";
import { hexId } from "../lib/format.js";

/** @import { Overview } from "../api/monitor.js" */
/** @typedef {ReturnType<typeof members>[number]} Member */

/**
 * The last overview of each member, by id, also of members that are down.
 * @type {Map<string, Overview>}
 */
export const overviews = new Map();

/**
 * The health report that came with each of those overviews; none from an older release.
 * @type {Map<string, import("../api/health.js").HealthReport | undefined>}
 */
export const healthReports = new Map();

const changes = new EventTarget();

/**
 * Calls `listener` now and after each overview or failure.
 * @param {() => void} listener @param {AbortSignal} [signal]
 */
export function onClusterChange(listener, signal) {
  changes.addEventListener("change", listener, { signal });
  listener();
}

export const notifyClusterChange = () => changes.dispatchEvent(new Event("change"));

/** Returns one endpoint for each member that this browser reaches. */
export function reachable() {
  const up = endpoints.filter((endpoint) => endpoint.isUp);
  return [...Map.groupBy(up, (endpoint) => endpoint.memberId).values()].map((same) => same[0]);
}

/** Returns the overview of a member that this browser reaches. @param {string} id */
export function liveOverview(id) {
  return reachable().some((endpoint) => endpoint.memberId === id) ? overviews.get(id) : undefined;
}

/** Returns the best informed overview: the leader's, else one of the newest term, else the last. */
export function current() {
  const live = reachable().flatMap((endpoint) => overviews.get(endpoint.memberId) ?? []);
  if (live.length === 0)
    return [...overviews.values()].sort((a, b) => b.nowMilliseconds - a.nowMilliseconds)[0];
  /** @param {Overview} overview */
  const leads = (overview) => Number(overview.leader === overview.memberId);
  live.sort((a, b) => b.term - a.term || leads(b) - leads(a));
  return live[0];
}

/** Returns the report of a member that sees a working quorum, if possible the leader's. */
export function bestReport() {
  const live = reachable().flatMap((endpoint) => healthReports.get(endpoint.memberId) ?? []);
  const working = live.filter((report) => report.toleratedFailures >= 0);
  const best = working.length ? working : live;
  return best.find((report) => report.isOfLeader) ?? best.at(0);
}

/** Returns the members, by name. */
export function members() {
  const { members: peers, leader } = current();
  const isOnline = reachable().length > 0;
  const report = bestReport();
  return peers
    .map((peer) => {
      const overview = liveOverview(peer.id);
      // A paused process keeps its connections, so a member that stops responding is down too.
      const isLost = endpoints.some(
        (it) => it.memberId === peer.id && peer.clientUrls.includes(it.url),
      );
      const verdict = report?.verdicts.find(({ id }) => id === peer.id);
      const isJudged = verdict && !verdict.isUnreported;
      const isSilent = verdict?.ailment === "unreachable" || (isLost && !isJudged);
      const isUp = Boolean(overview) || (isOnline && peer.isConnected && !isSilent);
      const name = peer.name || hexId(peer.id);
      return { ...peer, name, overview, verdict, isUp, isLeader: isUp && peer.id === leader };
    })
    .sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
}

/** @param {string} id */
export const memberName = (id) => members().find((member) => member.id === id)?.name ?? hexId(id);
