// Sums up the verdicts of the member in use.

import { identity, LOST_ADVICE } from "../api/identity.js";
import { plural } from "../lib/format.js";
import { current, gathered, isOnline, memberName, members } from "./state.js";

/**
 * Returns the reason why a member is unhealthy; empty if it is healthy.
 * @param {import("./state.js").Member} member
 */
export function causeOf({ verdict }) {
  if (verdict?.ailment) return verdict.cause || verdict.ailment.replaceAll("_", " ");
  const peers = verdict?.cutOffFrom.map(memberName).join(", ");
  return peers ? `it does not reach ${peers}` : "";
}

/** Returns the tone of a figure that a kind of problem concerns. @param {string} kind */
export const toneOf = (kind) => (gathered.problems.some((it) => it.kind === kind) ? "warn" : "");

/** Returns the failures that the cluster tolerates now, and with all voters healthy. */
export function tolerance() {
  const { toleratedFailures: failures, summary } = gathered.report;
  const voters = current().members.filter((member) => member.isVoter).length;
  return { failures, failuresMax: (voters - 1) >> 1, voters, summary };
}

/**
 * Sums up the cluster's state. Every page shows `advice`.
 * @returns {{ tone: "good" | "warn" | "bad", label: string, advice?: string }}
 */
export function health() {
  if (identity.isLost) return { tone: "bad", label: "Another cluster", advice: LOST_ADVICE };
  if (!isOnline()) {
    const advice = "No member responds to this browser. The data shown is stale. Retrying…";
    return { tone: "bad", label: "Disconnected", advice };
  }
  const all = members();
  if (!all.some((member) => member.isLeader)) {
    return { tone: "bad", label: "No leader", advice: leaderlessAdvice(all) };
  }
  const { failures, failuresMax, summary } = tolerance();
  if (failures < 0) return { tone: "bad", label: "No quorum", advice: summary };
  const [alarm] = current().alarms;
  if (alarm) return { tone: "bad", label: `Alarm ${alarm.type}` };
  const ailing = all.filter((member) => !member.isUp || causeOf(member));
  const state = ailing.some((member) => member.isUp) ? "unhealthy" : "down";
  if (ailing.length) return { tone: "warn", label: `${ailing.length} of ${all.length} ${state}` };
  if (failures < failuresMax) return { tone: "warn", label: "Degraded" };
  const count = gathered.problems.length;
  if (count) return { tone: "warn", label: plural(count, "problem") };
  return { tone: "good", label: "Healthy" };
}

/**
 * The browser may reach only the minority of a partition, as with client certificates or a proxy.
 * @param {import("./state.js").Member[]} all
 */
function leaderlessAdvice(all) {
  const voters = all.filter((member) => member.isVoter);
  const unreached = voters.filter((member) => !member.isUp);
  if (2 * unreached.length <= voters.length)
    return "The cluster has no leader. Reads and writes wait until a majority elects one.";
  return (
    `${memberName(current().memberId)} sees no leader, and does not reach ` +
    `${unreached.map(({ name }) => name).join(", ")}, which may still form a quorum. Check them ` +
    "before you recover the cluster."
  );
}
