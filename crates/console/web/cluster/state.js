// The state of the cluster, combined from the last overview of each member.

import { endpoints } from "../api/endpoints.js";
import { identity, LOST_ADVICE } from "../api/identity.js";
import { hexId } from "../lib/format.js";

/** @import { Overview } from "../api/monitor.js" */
/** @typedef {ReturnType<typeof members>[number]} Member */

/**
 * The last overview of each member, by id, also of members that are down.
 * @type {Map<string, Overview>}
 */
export const overviews = new Map();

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

/** Returns the members, by name. */
export function members() {
  const { members: peers, leader } = current();
  const isOnline = reachable().length > 0;
  return peers
    .map((peer) => {
      const overview = liveOverview(peer.id);
      // A paused process keeps its connections, so a member that stops responding is down too.
      const isLost = endpoints.some(
        (it) => it.memberId === peer.id && peer.clientUrls.includes(it.url),
      );
      const isUp = Boolean(overview) || (isOnline && peer.isConnected && !isLost);
      const name = peer.name || hexId(peer.id);
      return { ...peer, name, overview, isUp, isLeader: isUp && peer.id === leader };
    })
    .sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
}

/** @param {string} id */
export const memberName = (id) => members().find((member) => member.id === id)?.name ?? hexId(id);

/**
 * Sums up the cluster's state.
 * @returns {{ tone: "good" | "warn" | "bad", label: string, advice?: string }}
 */
export function health() {
  if (identity.isLost) return { tone: "bad", label: "Another cluster", advice: LOST_ADVICE };
  const all = members();
  const down = all.filter((member) => !member.isUp).length;
  if (reachable().length === 0) {
    const advice = "No member responds to this browser. The data shown is stale. Retrying…";
    return { tone: "bad", label: "Disconnected", advice };
  }
  if (!all.some((member) => member.isLeader)) {
    const advice = "The cluster has no leader. Reads and writes wait until a majority elects one.";
    return { tone: "bad", label: "No leader", advice };
  }
  const [alarm] = current().alarms;
  if (alarm) return { tone: "bad", label: `Alarm ${alarm.type}` };
  if (down) return { tone: "warn", label: `${down} of ${all.length} down` };
  return { tone: "good", label: "Healthy" };
}
