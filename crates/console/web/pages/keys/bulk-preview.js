// Compares the keys of a file or of an earlier revision with the current ones, and lets the user
// choose which to write.

import { withCurrent } from "../../api/batches.js";
import { canChange } from "../../cluster/access.js";
import { escapeKey } from "../../lib/bytes.js";
import { h, update } from "../../lib/dom.js";
import { plural } from "../../lib/format.js";
import { singleKey } from "../../lib/ranges.js";
import { keyText, sampleList } from "../../ui/text.js";
import { meter } from "../../ui/widgets.js";
import { writeAll } from "./bulk-write.js";
import { diffView } from "./diff-view.js";

/** @import { Put } from "../../api/batches.js" */
/** @import { Child } from "../../lib/dom.js" */
/** @import { Job } from "./bulk-write.js" */
/** `lease` is set only if that lease still exists. @typedef {Put & { hadLease: boolean }} Wanted */

/** The tab holds all keys and values in memory until they are written. */
export const BULK_BYTES_MAX = 64 << 20;

/**
 * Returns the preview, which writes the chosen keys when it is confirmed.
 * @param {Job} job @param {Wanted[]} wanted @param {Child} introduction
 * @param {HTMLElement} progress @param {AbortSignal} signal
 * @returns {Promise<import("../../ui/dialog.js").Step>}
 */
export async function preview(job, wanted, introduction, progress, signal) {
  const groups = await compare(wanted, progress, signal);
  const { missing = [], differing = [], leased = [], attached = [], same = [] } = groups;
  const expiring = differing.filter(({ lease }) => lease).length;
  const choices = [
    choice(missing, true, `Create ${plural(missing.length, "missing key")}`),
    choice(
      differing,
      false,
      `Overwrite ${plural(differing.length, "key")} with a different value`,
      expiring
        ? `${plural(expiring, "key")} will still expire, because the current lease is kept.`
        : "",
    ),
    choice(
      attached,
      false,
      `Create ${plural(attached.length, "key")} with a lease that still exists`,
      "Such a key is deleted when its lease ends. If it is a released claim to a lock or an " +
        "election, it blocks the other clients until then.",
    ),
    choice(
      leased,
      false,
      `Create ${plural(leased.length, "key")} that had a lease, without one`,
      "Such a key will not expire, and can block a lock or an election.",
    ),
  ].filter(({ puts }) => puts.length);
  const unchanged = h("p", "", `${plural(same.length, "key")} unchanged.`);
  if (choices.length === 0) return { title: "Nothing to write", body: [introduction, unchanged] };
  const promise = "No key is deleted. A key that another client writes meanwhile keeps that value.";
  return {
    title: "Review the changes",
    isWide: true,
    body: [
      introduction,
      choices.map((it) => it.element),
      unchanged,
      h("small", "", promise),
      progress,
    ],
    confirm: job.verb,
    action: async () => {
      const puts = choices.flatMap(({ box, puts }) => (box.checked ? puts : []));
      if (puts.length === 0) throw new Error("Choose at least one group of keys.");
      return writeAll(job, puts, progress, signal);
    },
  };
}

/** @param {Wanted[]} wanted @param {HTMLElement} progress @param {AbortSignal} signal */
async function compare(wanted, progress, signal) {
  const denied = wanted.find(({ key }) => !canChange(singleKey(key)));
  if (denied)
    throw new Error(`You may not change the key ${escapeKey(denied.key)}. Nothing was changed.`);
  /** @type {Wanted[]} */
  const compared = [];
  for await (const batch of withCurrent(wanted, signal)) {
    // As in the editor, an existing key keeps its lease.
    compared.push(...batch.map((put) => ({ ...put, lease: (put.seen ?? put).lease })));
    update(
      progress,
      h("small", "", "Comparing…"),
      meter(["accent", compared.length / wanted.length]),
    );
  }
  update(progress);
  return Object.groupBy(compared, ({ value, seen, lease, hadLease }) => {
    if (seen) return seen.value === value ? "same" : "differing";
    if (lease) return "attached";
    return hadLease ? "leased" : "missing";
  });
}

/** @param {Put[]} puts @param {boolean} checked @param {string} label @param {string} [hint] */
function choice(puts, checked, label, hint) {
  const box = h("input", { type: "checkbox", checked });
  const element = h(
    "div",
    "choice",
    h("label", "", box, label),
    hint && h("small", "", hint),
    sampleList(puts, change),
  );
  return { puts, box, element };
}

/** Shows a key, and its diff on request. @param {Put} put */
function change({ key, value, seen }) {
  const details = h("details", "", h("summary", "", keyText(key)));
  details.addEventListener("toggle", () => details.append(diffView(seen?.value, value)), {
    once: true,
  });
  return details;
}
