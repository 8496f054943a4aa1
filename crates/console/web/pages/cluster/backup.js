// The state of continuous backup at each member, and the states that it can restore.

import { backupCoverage } from "../../api/monitor.js";
import { current, members, reachable } from "../../cluster/state.js";
import { h, update } from "../../lib/dom.js";
import { dateTime, integer, span } from "../../lib/format.js";
import { poll } from "../../lib/poll.js";
import { nameText } from "../../ui/text.js";
import { card, facts, muted, Pager, problem, stat } from "../../ui/widgets.js";

/** @import { ArchivedState, Coverage } from "../../api/monitor.js" */

const BACKUP_WARNING_MILLISECONDS = 60_000;

export function backupStat() {
  const { backup, leader, memberId } = current();
  const { state, lagMilliseconds, archivedRevision } = backup;
  if (!isConfigured() || (state === "OFF" && leader === memberId))
    return stat("Backup", "Off", "set --backup-url");
  if (state === "STANDBY" || leader !== memberId) {
    const reason = unreachedLeader()
      ? "browser cannot reach the leader"
      : "only the leader reports it";
    return stat("Backup", "Unknown", reason);
  }
  if (state === "STARTING")
    return stat("Backup", "Starting", "new writes are not safe yet", "warn");
  const age = lagMilliseconds < 1000 ? "Up to date" : `${span(lagMilliseconds / 1000)} old`;
  if (state === "FAILING")
    return stat(
      "Backup",
      "Failing",
      lagMilliseconds < 1000 ? "new writes are not safe" : age,
      "bad",
    );
  const tone = lagMilliseconds > BACKUP_WARNING_MILLISECONDS ? "warn" : "";
  return stat("Backup", age, `to revision ${integer(archivedRevision)}`, tone);
}

/** Returns the leader if it works, but does not respond to this browser. */
const unreachedLeader = () => members().find((member) => member.isLeader && !member.overview);

/** Explains why the page has no report from the leader. */
function unknownReason() {
  const leader = unreachedLeader();
  if (!leader)
    return "Only the leader knows the restorable times, and this browser reaches no leader.";
  return (
    `Only the leader, ${leader.name}, knows whether the backup works, and this browser does not ` +
    "reach it, as with client certificates or a proxy. The cluster's health on this page " +
    `therefore excludes the backup. Open the console of ${leader.name}, or run raft-kv backup status.`
  );
}

/** Tells whether any member that this browser reaches has `--backup-url`. */
const isConfigured = () =>
  [current(), ...members().map((member) => member.overview)].some(
    (it) => it && it.backup.state !== "OFF",
  );

export function backupProblems() {
  if (!isConfigured()) return [];
  const { gapAfter, gapBefore } = current().backup;
  const range = gapAfter ? `between ${integer(gapAfter)} and` : "before";
  const gap = `Revisions ${range} ${integer(gapBefore)} cannot be restored.`;
  return [
    members().map(memberProblem),
    gapBefore > 0 && problem("warn", "The backup has a gap.", gap),
  ];
}

/** @param {import("../../cluster/state.js").Member} member */
function memberProblem({ name, isLeader, overview }) {
  const tone = isLeader ? "bad" : "warn";
  if (overview?.backup.state === "OFF") {
    const advice = "Nothing is backed up while it leads. Give it the others' --backup-url.";
    return problem(tone, `The backup is off at ${name}.`, advice);
  }
  if (overview?.backup.state !== "FAILING") return undefined;
  const title = isLeader
    ? "The backup fails."
    : `The backup would fail if ${name} became the leader.`;
  return problem(tone, title, overview.backup.error || "Only administrators see the cause.");
}

/** Returns an element that follows the leader's view of the archive. @param {AbortSignal} signal */
export function backupCard(signal) {
  const element = h("div", { hidden: true });
  /** @type {Coverage | string} */
  let coverage = "";
  const render = () => {
    const content =
      typeof coverage === "string"
        ? card("Backup", [], h("footer", "", nameText(coverage)))
        : coverageCard(coverage, pager);
    update(element, isConfigured() && content);
    element.hidden = !isConfigured();
  };
  const pager = new Pager(3, render);
  poll(signal, 1000, async () => {
    coverage = await loadCoverage(signal);
    render();
  });
  return element;
}

/** Returns the leader's coverage, or the reason why it is unknown. @param {AbortSignal} signal */
async function loadCoverage(signal) {
  const { leader, backup } = current();
  const endpoint = reachable().find((it) => it.memberId === leader);
  if (!endpoint) return unknownReason();
  if (backup.state === "OFF") return "The leader has no --backup-url.";
  return backupCoverage(endpoint, signal).then(
    // Behind a load balancer, another member may respond.
    (coverage) => (coverage.memberId === leader ? coverage : unknownReason()),
    (error) =>
      `Cannot read the restorable times: ${error.message}. The leader may run an older release.`,
  );
}

/** @param {Coverage} coverage @param {Pager} pager */
function coverageCard({ oldest, newest, gaps, verifiedSecond, keyId, cleanupError }, pager) {
  const age = span(current().nowMilliseconds / 1000 - verifiedSecond);
  const verified = h("span", { title: dateTime(verifiedSecond * 1000) }, `${age} ago`);
  const unknown = () => muted("Not known yet");
  const shown = pager.slice(gaps.toReversed());
  return card(
    "Backup",
    pager.controls(gaps.length),
    facts(
      ["Oldest restorable", oldest ? stateText(oldest) : unknown()],
      ["Newest restorable", newest ? stateText(newest) : unknown()],
      ["Gaps", gaps.length ? integer(gaps.length) : oldest ? "None" : unknown()],
      ["Last verified", verifiedSecond ? verified : muted("Not yet by this leader")],
      ["Encryption", keyId ? ["Key ", h("span", "mono", nameText(keyId))] : "Off"],
    ),
    shown.map((gap) => problem("warn", gapTitle(gap), gap.cause)),
    Boolean(cleanupError) && problem("warn", "Cleanup fails, so the archive grows.", cleanupError),
  );
}

/** @param {NonNullable<ArchivedState>} state */
const stateText = ({ second, revision }) =>
  `${dateTime(second * 1000)} (revision ${integer(revision)})`;

/** @param {Coverage["gaps"][number]} gap */
function gapTitle({ after, before }) {
  if (after && before) return `Gap between ${stateText(after)} and ${stateText(before)}.`;
  if (after) return `Gap since ${stateText(after)}.`;
  return before ? `Gap before ${stateText(before)}.` : "Gap until the next base.";
}
