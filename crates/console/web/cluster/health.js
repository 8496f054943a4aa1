// Chooses among the members' verdicts, and sums them up.

import { identity, LOST_ADVICE } from "../api/identity.js";
import { bestReport, current, healthReports, memberName, members, reachable } from "./state.js";

/**
 * Returns the reason why a member is unhealthy; empty if it is healthy.
 * @param {import("./state.js").Member} member
 */
export function causeOf({ id, overview, verdict }) {
  const own = overview && healthReports.get(id)?.verdicts.find((it) => it.id === id);
  // A member may not have noticed yet that a working quorum no longer hears from it.
  const isOverruled = !own?.ailment && verdict?.ailment && (tolerance()?.failures ?? -1) >= 0;
  const chosen = isOverruled ? verdict : (own ?? verdict);
  if (chosen?.ailment) return chosen.cause || chosen.ailment.replaceAll("_", " ");
  if (!own && overview && !overview.leader) return "it has no leader";
  const peers = chosen?.cutOffFrom.map(memberName).join(", ");
  return peers ? `it does not reach ${peers}` : "";
}

/** Returns the failures that the cluster tolerates now, and with all voters healthy. */
export function tolerance() {
  const report = bestReport();
  const voters = current().members.filter((member) => member.isVoter).length;
  return (
    report && {
      failures: report.toleratedFailures,
      failuresMax: (voters - 1) >> 1,
      voters,
      summary: report.summary,
    }
  );
}

/**
 * Sums up the cluster's state. Every page shows `advice`.
 * @returns {{ tone: "good" | "warn" | "bad", label: string, advice?: string }}
 */
export function health() {
  if (identity.isLost) return { tone: "bad", label: "Another cluster", advice: LOST_ADVICE };
  if (reachable().length === 0) {
    const advice = "No member responds to this browser. The data shown is stale. Retrying…";
    return { tone: "bad", label: "Disconnected", advice };
  }
  const all = members();
  if (!all.some((member) => member.isLeader)) {
    return { tone: "bad", label: "No leader", advice: leaderlessAdvice(all) };
  }
  const { failures = 0, failuresMax = 0, summary = "" } = tolerance() ?? {};
  if (failures < 0) return { tone: "bad", label: "No quorum", advice: summary };
  const [alarm] = current().alarms;
  if (alarm) return { tone: "bad", label: `Alarm ${alarm.type}` };
  const ailing = all.filter((member) => !member.isUp || causeOf(member));
  const state = ailing.some((member) => member.isUp) ? "unhealthy" : "down";
  if (ailing.length) return { tone: "warn", label: `${ailing.length} of ${all.length} ${state}` };
  if (failures < failuresMax) return { tone: "warn", label: "Degraded" };
  if (all.some(({ isLeader, overview }) => isLeader && overview?.backup.state === "FAILING"))
    return { tone: "warn", label: "Backup fails" };
  return { tone: "good", label: "Healthy" };
}

/**
 * The browser may reach only the minority of a partition, as with client certificates or a proxy.
 * @param {import("./state.js").Member[]} all
 */
function leaderlessAdvice(all) {
  const voters = all.filter((member) => member.isVoter);
  const unreached = voters.filter((member) => !member.overview);
  if (2 * unreached.length <= voters.length)
    return "The cluster has no leader. Reads and writes wait until a majority elects one.";
  return (
    `${memberName(current().memberId)} sees no leader. This browser does not reach ` +
    `${unreached.map(({ name }) => name).join(", ")}, which may still form a quorum. Check them ` +
    "before you recover the cluster."
  );
}
