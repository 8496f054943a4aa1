// The last minutes of each member's counters, for the charts. They exist only in this tab.

import { sum } from "../lib/lists.js";
import { poll } from "../lib/poll.js";
import { members, overviews } from "./state.js";

/** @import { Durations, Overview } from "../api/monitor.js" */
/** @typedef {ReturnType<typeof toInterval>} Interval */
/**
 * The members' counters since the previous sample, by id. A partial one lacks a running member.
 * @typedef {{ time: number, isPartial: boolean, members: Map<string, Interval> }} Sample
 */

export const SAMPLES_MAX = 300;

/** One sample a second, oldest first. @type {Sample[]} */
export const samples = [];

export function startSampling() {
  /** @type {Map<string, Overview>} */
  let previous = new Map();
  poll(undefined, 1000, () => {
    const intervals = new Map();
    const running = members().filter((member) => member.isUp);
    for (const { id, overview: now } of running) {
      const old = previous.get(id);
      // A restart resets the counters.
      if (
        now &&
        old?.startSecond === now.startSecond &&
        old.nowMilliseconds < now.nowMilliseconds
      ) {
        intervals.set(id, toInterval(old, now));
      }
    }
    previous = new Map(overviews);
    const isPartial = intervals.size < running.length;
    if (intervals.size) samples.push({ time: Date.now(), isPartial, members: intervals });
    if (samples.length > SAMPLES_MAX) samples.shift();
  });
}

/** @param {Overview} old @param {Overview} now */
function toInterval(old, now) {
  const seconds = (now.nowMilliseconds - old.nowMilliseconds) / 1000;
  return {
    requests: subtract(now.requests, old.requests),
    syncs: subtract(now.syncs, old.syncs),
    requestRate: (now.requests.count - old.requests.count) / seconds,
    failureRate: (now.failedRequests - old.failedRequests) / seconds,
    syncRate: (now.syncs.count - old.syncs.count) / seconds,
    residentBytes: now.residentBytes,
    storeBytes: now.storeBytes,
  };
}

/** @param {Durations} now @param {Durations} old @returns {Durations} */
function subtract(now, old) {
  const counts = now.counts.map((count, index) => count - (old.counts[index] ?? 0));
  return { bounds: now.bounds, counts, count: now.count - old.count };
}

/**
 * Estimates a quantile of the sum of histograms with equal bounds; `undefined` if they are empty.
 * @param {Durations[]} histograms @param {number} share from 0 to 1
 */
export function quantile(histograms, share) {
  const rank = sum(histograms, (histogram) => histogram.count) * share;
  if (rank === 0) return undefined;
  const { bounds } = histograms[0];
  const counts = bounds.map((_, index) => sum(histograms, (it) => it.counts[index] ?? 0));
  const index = counts.findIndex((count) => count >= rank);
  if (index < 0) return bounds.at(-1);
  const [lower, below] = [bounds[index - 1] ?? 0, counts[index - 1] ?? 0];
  return lower + ((bounds[index] - lower) * (rank - below)) / (counts[index] - below);
}
