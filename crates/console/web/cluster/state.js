// The state of the cluster, as the member in use has gathered it.

import { endpoints } from "../api/endpoints.js";
import { hexId } from "../lib/format.js";

/** @import { Overview } from "../api/monitor.js" */
/** @typedef {ReturnType<typeof members>[number]} Member */

/**
 * The last overview of each member, by id, also of members that are down.
 * @type {Map<string, Overview>}
 */
export const overviews = new Map();

/** The last response. @type {Awaited<ReturnType<typeof import("../api/monitor.js").gather>>} */
export let gathered;

/** @param {typeof gathered} fresh */
export function recordGathered(fresh) {
  gathered = fresh;
  for (const overview of fresh.all) overviews.set(overview.memberId, overview);
}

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

/** Tells whether any member responds to this browser. */
export const isOnline = () => endpoints.some((endpoint) => endpoint.isUp);

/** Returns the overview of the member in use. */
export const current = () => gathered.all[0];

/** Returns the members, by name. */
export function members() {
  const { members: peers, leader } = current();
  return peers
    .map((peer) => {
      const verdict = gathered.report.verdicts.find(({ id }) => id === peer.id);
      const isUp = isOnline() && peer.isConnected && verdict?.ailment !== "unreachable";
      const overview = gathered.all.find((it) => isUp && it.memberId === peer.id);
      const name = peer.name || hexId(peer.id);
      return { ...peer, name, overview, verdict, isUp, isLeader: isUp && peer.id === leader };
    })
    .sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
}

/** Returns the leader's overview, if it has supplied one. */
export const ofLeader = () => members().find((member) => member.isLeader)?.overview;

/** Returns the running members that have supplied no overview, and that totals therefore lack. */
export const unreported = () => members().filter((member) => member.isUp && !member.overview);

/**
 * Returns the smallest quota of a voter, which applies to the cluster; 0 if there is none.
 * @param {"diskQuotaBytes" | "memoryQuotaBytes"} field
 */
export function smallestQuota(field) {
  const quotas = members().flatMap((it) => (it.isVoter && it.overview?.[field]) || []);
  return quotas.length ? Math.min(...quotas) : current()[field];
}

/** @param {string} id */
export const memberName = (id) => members().find((member) => member.id === id)?.name ?? hexId(id);
