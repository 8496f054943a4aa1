// Recent events and slow requests: those that members logged, and changes that this tab observed.

import { events } from "../api/monitor.js";
import { isOnline, members, onClusterChange } from "./state.js";

/** @import { LogEvent, SlowRequest } from "../api/monitor.js" */

const OBSERVED_MAX = 100;

/**
 * The last response of each member, by id. It outlives the member.
 * @type {Map<string, { events: LogEvent[], slowRequests: SlowRequest[] }>}
 */
const logged = new Map();

/** @type {(LogEvent & { memberId: string })[]} */
const observed = [];

/** Starts recording when members go down, return, or begin to lead. */
export function observeMembers() {
  let before = members();
  onClusterChange(() => {
    if (!isOnline()) return;
    const now = members();
    for (const { id, isUp, isLeader } of now) {
      const old = before.find((member) => member.id === id);
      if (old?.isUp && !isUp) note(id, "warn", "member is down");
      if (isUp && !old?.isUp) note(id, "info", "member is up");
      if (isLeader && !old?.isLeader) note(id, "info", "member is the new leader");
    }
    before = now;
  });
}

/** @param {string} memberId @param {string} level @param {string} message */
function note(memberId, level, message) {
  const fields = "seen by this console";
  observed.unshift({ memberId, level, message, fields, milliseconds: Date.now() });
  observed.splice(OBSERVED_MAX);
}

/** Fetches the logs of all members. @param {AbortSignal} signal */
export async function refreshJournal(signal) {
  for (const log of await events(signal)) logged.set(log.id, log);
}

export const recentEvents = () => newestFirst([...observed, ...ofAllMembers((log) => log.events)]);

export const slowRequests = () => newestFirst(ofAllMembers((log) => log.slowRequests));

/** @template T @param {(log: { events: LogEvent[], slowRequests: SlowRequest[] }) => T[]} select */
function ofAllMembers(select) {
  return [...logged].flatMap(([memberId, log]) =>
    select(log).map((item) => ({ ...item, memberId })),
  );
}

/** @template {{ milliseconds: number }} T @param {T[]} items */
const newestFirst = (items) => items.sort((a, b) => b.milliseconds - a.milliseconds);
