// The charts of the cluster's page.

import { quantile, samples } from "../../cluster/samples.js";
import { current, members, smallestQuota } from "../../cluster/state.js";
import { latency, short, size } from "../../lib/format.js";
import { sum } from "../../lib/lists.js";
import { Chart } from "../../ui/chart.js";

/** @import { Interval } from "../../cluster/samples.js" */
/** @import { ChartData, Series } from "../../ui/chart.js" */

const MEMBER_COLORS = 6;

export const createCharts = () => [
  chart("Requests per second", () => ({
    format: short,
    series: [
      ofCluster("All", "color-0", (all) => sum(all, (interval) => interval.requestRate)),
      ofCluster("Failed", "bad", (all) => sum(all, (interval) => interval.failureRate)),
    ],
  })),
  chart("Request latency", () => ({
    format: latency,
    series: [
      requestQuantile("Median", "color-0", 0.5),
      requestQuantile("99th percentile", "color-2", 0.99),
    ],
  })),
  chart("Store size", () => ({
    format: size,
    isBytes: true,
    limit: limit("Disk quota", smallestQuota("diskQuotaBytes")),
    series: [
      ofCluster("Keys and history", "color-0", (all) =>
        Math.max(...all.map((it) => it.storeBytes)),
      ),
    ],
  })),
  chart("Disk syncs per second", () => ({ format: short, series: ofMembers((it) => it.syncRate) })),
  chart("Disk sync, 99th percentile", () => ({
    format: latency,
    series: ofMembers((interval) => quantile([interval.syncs], 0.99)),
  })),
  chart("Memory", () => ({
    format: size,
    isBytes: true,
    limit: limit("Limit", current().memoryLimitBytes),
    series: ofMembers((interval) => interval.residentBytes || undefined),
  })),
];

/** @param {string} title @param {() => Omit<ChartData, "times">} data */
function chart(title, data) {
  return new Chart(title, () => ({ ...data(), times: samples.map((sample) => sample.time) }));
}

/** @param {string} name @param {number} value 0 if there is no limit */
const limit = (name, value) => (value ? { name, value } : undefined);

/**
 * Returns a series of totals, with a gap at each partial sample.
 * @param {string} name @param {string} color
 * @param {(all: Interval[]) => number | undefined} measure @returns {Series}
 */
function ofCluster(name, color, measure) {
  const values = samples.map((it) =>
    it.isPartial ? undefined : measure([...it.members.values()]),
  );
  return { name, color, values };
}

/** @param {string} name @param {string} color @param {number} share */
function requestQuantile(name, color, share) {
  return ofCluster(name, color, (all) =>
    quantile(
      all.map((interval) => interval.requests),
      share,
    ),
  );
}

/**
 * Returns a series for each member that has been reached.
 * @param {(interval: Interval) => number | undefined} measure @returns {Series[]}
 */
function ofMembers(measure) {
  return members().flatMap(({ id, name }, index) => {
    const intervals = samples.map((sample) => sample.members.get(id));
    const values = intervals.map((interval) => interval && measure(interval));
    return intervals.some(Boolean) ? { name, color: `color-${index % MEMBER_COLORS}`, values } : [];
  });
}
