// Writes the keys of a prefix back as they were at a revision.

import { scan, toKeyValue } from "../../api/keys.js";
import { timeToLive } from "../../api/leases.js";
import { h, update } from "../../lib/dom.js";
import { integer, plural, size } from "../../lib/format.js";
import { mapLimited } from "../../lib/lists.js";
import { prefixRange } from "../../lib/ranges.js";
import { openDialog } from "../../ui/dialog.js";
import { rangeText } from "../../ui/text.js";
import { BULK_BYTES_MAX, preview } from "./bulk-preview.js";

const JOB = {
  verb: "Restore",
  done: "Restored",
  spaceAdvice: "Raise --quota-backend-bytes. Export these keys before a compaction discards them.",
};

/** @param {import("../../lib/bytes.js").Bytes} prefix @param {number} revision */
export function restorePrefix(prefix, revision) {
  const [range, progress] = [prefixRange(prefix), h("div")];
  const source = h("p", "", rangeText(range), ` at revision ${integer(revision)}`);
  const hint = "The next step compares these keys with the current ones, and changes nothing.";
  openDialog({
    title: "Restore keys",
    body: [source, h("small", "", hint), progress],
    confirm: "Review",
    action: async (signal) => {
      const past = await readPast(range, revision, progress, signal);
      return preview(JOB, await withLiveLeases(past, signal), source, progress, signal);
    },
  });
}

/**
 * @param {import("../../lib/ranges.js").KeyRange} range @param {number} revision
 * @param {HTMLElement} progress @param {AbortSignal} signal
 */
async function readPast(range, revision, progress, signal) {
  const past = [];
  let bytes = 0;
  for await (const { text, kvs } of scan(range, revision, signal)) {
    bytes += text.length;
    if (bytes > BULK_BYTES_MAX) {
      const command = `raft-kv undelete PREFIX --at ${revision}`;
      throw new Error(`The keys exceed ${size(BULK_BYTES_MAX)} as JSON. Use ${command}.`);
    }
    for (const kv of kvs) past.push(toKeyValue(kv));
    update(progress, h("small", "", `Read ${plural(past.length, "key")}…`));
  }
  return past;
}

/** @param {import("../../api/keys.js").KeyValue[]} past @param {AbortSignal} signal */
async function withLiveLeases(past, signal) {
  const ids = [...new Set(past.map(({ lease }) => lease))].filter(Boolean);
  const leases = await mapLimited(ids, (id) => timeToLive(id, false, signal));
  const live = new Set(leases.filter(({ exists }) => exists).map(({ id }) => id));
  return past.map(({ key, value, lease }) => ({
    key,
    value,
    lease: live.has(lease) ? lease : "",
    hadLease: Boolean(lease),
  }));
}
