// Writes the keys of an import or a restore, and reports how far it got.

import { putEachIfUnchanged } from "../../api/batches.js";
import { current, overviews, smallestQuota } from "../../cluster/state.js";
import { h, update } from "../../lib/dom.js";
import { integer, plural, size } from "../../lib/format.js";
import { sum } from "../../lib/lists.js";
import { openDialog } from "../../ui/dialog.js";
import { keyText, sampleList } from "../../ui/text.js";
import { errorNotice, meter, notice } from "../../ui/widgets.js";

/** @import { Put, PutResult } from "../../api/batches.js" */
/**
 * The texts of an import or a restore.
 * @typedef {{ verb: string, done: string, spaceAdvice: string }} Job
 */

/** The bytes of the store that a new key takes beside its name and value. */
const KEY_OVERHEAD_BYTES = 36;
/** The leader makes space by discarding history while the live keys take this much of a quota. */
const LASTING_SHARE_MAX = 0.9;

const CHANGED = "another client wrote or deleted them";
const TOO_BIG = "they exceed the members' --max-request-bytes";

/**
 * Returns a confirmation, or a report if some keys were not written.
 * @param {Job} job @param {Put[]} puts @param {HTMLElement} progress @param {AbortSignal} signal
 */
export async function writeAll(job, puts, progress, signal) {
  checkSpace(job, puts);
  /** @type {PutResult[]} */
  const skipped = [];
  let sent = 0;
  const tally = () =>
    `${job.done} ${integer(sent - skipped.length)} of ${plural(puts.length, "key")}`;
  const onWait = () => update(progress, h("small", "", `${tally()}; waiting for space…`));
  /** @param {Event} event */
  const askBeforeLeaving = (event) => event.preventDefault();
  addEventListener("beforeunload", askBeforeLeaving);
  let failure;
  try {
    for await (const results of putEachIfUnchanged(puts, signal, onWait)) {
      sent += results.length;
      skipped.push(...results.filter(({ outcome }) => outcome !== "written"));
      update(progress, h("small", "", tally()), meter(["accent", sent / puts.length]));
      progress.scrollIntoView({ block: "nearest" });
    }
  } catch (error) {
    failure =
      error === signal.reason ? notice("warn", "You cancelled the rest.") : errorNotice(error);
  }
  removeEventListener("beforeunload", askBeforeLeaving);
  if (!failure && skipped.length === 0) return `${job.done} ${plural(sent, "key")}`;
  const report = {
    title: tally(),
    body: [
      failure && [
        failure,
        h("p", "", `The written keys stay. ${job.verb} again to write the others.`),
      ],
      [...Map.groupBy(skipped, ({ outcome }) => outcome)].map(([outcome, results]) => [
        notice(
          "warn",
          `These keys were skipped, because ${outcome === "tooBig" ? TOO_BIG : CHANGED}:`,
        ),
        sampleList(results, ({ key }) => keyText(key)),
      ]),
    ],
  };
  // Cancelling has closed the dialog that would show the report.
  return signal.aborted ? openDialog(report) : report;
}

/**
 * Throws unless the keys fit into the smallest known quota, at once or without the history.
 * @param {Job} job @param {Put[]} puts
 */
function checkSpace(job, puts) {
  const { members, storeBytes, lastingBytes, lastingMemoryBytes } = current();
  const quota = Math.min(...members.map(({ id }) => overviews.get(id)?.quotaBytes || Infinity));
  const withoutHistory = Math.min(
    LASTING_SHARE_MAX * (smallestQuota("diskQuotaBytes") || Infinity) - lastingBytes,
    LASTING_SHARE_MAX * smallestQuota("memoryQuotaBytes") - lastingMemoryBytes,
  );
  const free = Math.max(quota - storeBytes, withoutHistory, 0);
  const needed = sum(puts, ({ key, value }) => key.length + value.length + KEY_OVERHEAD_BYTES);
  if (needed < free) return;
  const cause = `The keys need ${size(needed)}, but only ${size(free)} of the quota are free.`;
  throw new Error(`${cause} Nothing was changed. ${job.spaceAdvice}`);
}
