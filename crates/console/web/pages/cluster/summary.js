// The figures at the top of the cluster's page, and the problems that need an operator.

import { tolerance, toneOf } from "../../cluster/health.js";
import { current, gathered, members, smallestQuota, unreported } from "../../cluster/state.js";
import { h } from "../../lib/dom.js";
import { dateTime, hexId, integer, percent, plural, size, span } from "../../lib/format.js";
import { sum } from "../../lib/lists.js";
import { nameText } from "../../ui/text.js";
import { meter, muted, problem, stat } from "../../ui/widgets.js";
import { backupGap, backupStat } from "./backup.js";

const TIMED_TERM_MIN = 1e12;

export function clusterFacts() {
  const { clusterId, term } = current();
  // A founding by `setup` or a restore sets the term to the Unix time, so it counts no elections.
  const shown = term < TIMED_TERM_MIN ? ` · term ${integer(term)}` : "";
  return muted("Cluster ", h("span", "mono", hexId(clusterId)), shown);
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
  const found = gathered.problems.map(({ kind, members, cause, remedy }) => {
    const title = members.length ? `${members.join(", ")}: ${cause}.` : `${cause}.`;
    return problem(["alarm", "no_quorum"].includes(kind) ? "bad" : "warn", title, remedy);
  });
  const { failures, failuresMax, summary } = tolerance();
  // Every page reports a lost quorum.
  const isDegraded = failures >= 0 && failures < failuresMax;
  return [isDegraded && problem("warn", "Degraded.", summary), found, backupGap()];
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
  const { storeBytes, memoryBytes, lastingBytes, lastingMemoryBytes } = current();
  const [disk, memory] = [smallestQuota("diskQuotaBytes"), smallestQuota("memoryQuotaBytes")];
  const quotas = [
    { name: "Disk", share: storeBytes / disk, lasting: lastingBytes / disk, bytes: disk },
    {
      name: "Memory",
      share: memoryBytes / memory,
      lasting: lastingMemoryBytes / memory,
      bytes: memory,
    },
  ].filter((it) => it.bytes);
  const share = Math.max(0, ...quotas.map((it) => it.share));
  // History needs no operator, because the leader discards it.
  const lasting = Math.max(0, ...quotas.map((it) => it.lasting));
  const tone = lasting >= 1 ? "bad" : toneOf("quota") || toneOf("retention_does_not_fit");
  const lines = quotas.map((it) =>
    h(
      "div",
      { title: `${it.name} quota` },
      `${it.name}: ${percent(it.share)} of ${size(it.bytes)}`,
    ),
  );
  const detail = [
    lines,
    share - lasting >= 0.01 && h("div", "", `${percent(lasting)} without history`),
    meter([tone || "accent", lasting], ["past", share - lasting]),
  ];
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
  return stat("Certificates", `${span(left)} left`, detail, toneOf("certificate"));
}
