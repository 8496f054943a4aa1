// The figures at the top of the cluster's page, and the problems that need an operator.

import { impairments, tolerance } from "../../cluster/health.js";
import { current, memberName, members, smallestQuota, unreported } from "../../cluster/state.js";
import { h } from "../../lib/dom.js";
import { dateTime, hexId, integer, percent, plural, size, span } from "../../lib/format.js";
import { sum } from "../../lib/lists.js";
import { nameText } from "../../ui/text.js";
import { meter, muted, problem, stat } from "../../ui/widgets.js";
import { backupProblems, backupStat } from "./backup.js";

/** These match the points from which a member's log warns. */
const QUOTA_WARNING_SHARE = 0.8;
const CERTIFICATE_WARNING_SECONDS = 30 * 86400;

export function clusterFacts() {
  const { clusterId, term } = current();
  return muted("Cluster ", h("span", "mono", hexId(clusterId)), ` · term ${integer(term)}`);
}

export function summary() {
  const { keys, revision, watchers, leases } = current();
  const reached = members().flatMap((member) => member.overview ?? []);
  const allWatchers = reached.length ? sum(reached, (it) => it.watchers) : watchers;
  return h(
    "div",
    "stats",
    toleranceStat(),
    stat("Keys", integer(keys), `at revision ${integer(revision)}`),
    storeStat(),
    stat(
      "Watchers",
      integer(allWatchers) + (unreported().length ? " or more" : ""),
      plural(leases, "lease"),
    ),
    backupStat(),
    certificateStat(),
  );
}

export function problems() {
  const alarms = current().alarms.map(({ type, memberId, advice }) =>
    problem("bad", `${type} at ${memberName(memberId)}.`, advice),
  );
  const faults = impairments().map(({ memberId, cause, remedy }) =>
    problem("warn", `${memberName(memberId)}: ${cause}.`, remedy),
  );
  const { failures, failuresMax, summary } = tolerance();
  // Every page reports a lost quorum.
  const isDegraded = failures >= 0 && failures < failuresMax;
  return [isDegraded && problem("warn", "Degraded.", summary), alarms, faults, backupProblems()];
}

function toleranceStat() {
  const { failures, failuresMax, voters } = tolerance();
  if (failures < 0) return stat("Tolerates", "No failure", "no working quorum", "bad");
  const value = failures ? plural(failures, "failure") : "No failure";
  return stat(
    "Tolerates",
    value,
    `with ${plural(voters, "voter")}`,
    failures < failuresMax ? "warn" : "",
  );
}

function storeStat() {
  const { storeBytes, memoryBytes } = current();
  const diskQuotaBytes = smallestQuota("diskQuotaBytes");
  const memoryQuotaBytes = smallestQuota("memoryQuotaBytes");
  const quotas = [
    { name: "Disk", share: storeBytes / diskQuotaBytes, bytes: diskQuotaBytes },
    { name: "Memory", share: memoryBytes / memoryQuotaBytes, bytes: memoryQuotaBytes },
  ].filter((it) => it.bytes);
  const share = Math.max(0, ...quotas.map((it) => it.share));
  const tone = share >= 1 ? "bad" : share >= QUOTA_WARNING_SHARE ? "warn" : "";
  const lines = quotas.map((it) =>
    h(
      "div",
      { title: `${it.name} quota` },
      `${it.name}: ${percent(it.share)} of ${size(it.bytes)}`,
    ),
  );
  const detail = [lines, meter([tone || "accent", share])];
  return stat("Store size", size(storeBytes), detail, tone);
}

/** Shows the certificate that expires first. */
function certificateStat() {
  const all = members().flatMap(({ name, overview }) =>
    (overview?.certificates ?? []).map((certificate) => ({ ...certificate, name })),
  );
  const first = all.sort((a, b) => a.expirySecond - b.expirySecond).at(0);
  if (!first) return stat("Certificates", "None", "no certificate files");
  const left = first.expirySecond - current().nowMilliseconds / 1000;
  const title = `${first.subject}, until ${dateTime(first.expirySecond * 1000)}`;
  const detail = h("span", { title }, nameText(`--${first.flag} of ${first.name}`));
  if (left <= 0) return stat("Certificates", "Expired", detail, "bad");
  return stat(
    "Certificates",
    `${span(left)} left`,
    detail,
    left < CERTIFICATE_WARNING_SECONDS ? "warn" : "",
  );
}
