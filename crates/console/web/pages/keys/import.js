// Imports an exported file. The whole file is checked first, so an invalid one changes nothing.

import { versionsAt } from "../../api/keys.js";
import { escapeKey } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { plural, size } from "../../lib/format.js";
import { parseKeyFile } from "../../lib/key-file.js";
import { openDialog } from "../../ui/dialog.js";
import { nameText } from "../../ui/text.js";
import { field, notice } from "../../ui/widgets.js";
import { BULK_BYTES_MAX, preview } from "./bulk-preview.js";

const JOB = {
  verb: "Import",
  done: "Imported",
  spaceAdvice: "Delete other keys, or raise --quota-backend-bytes.",
};

const TYPED_WARNING =
  "will be binary. If you typed its key or value into the file, cancel and write it in base64.";
/** Each check is a request, and a warning needs only one key. */
const CHECKED_SUSPECTS_MAX = 100;

export function importFile() {
  const [input, progress] = [h("input", { type: "file", required: true }), h("div")];
  const hint = `An export, or the output of get -w json, of up to ${size(BULK_BYTES_MAX)}.`;
  openDialog({
    title: "Import keys",
    body: [field("File", input, hint), progress],
    confirm: "Review",
    action: async (signal) => {
      const [file] = input.files ?? [];
      const { entries, isPartial, suspects } = await read(file).catch((error) => {
        // A browser cannot read a corrected file until it is chosen again.
        input.value = "";
        throw new Error(`Cannot import ${file.name}: ${error.message}. Nothing was changed.`);
      });
      const typedKey = await firstUnconfirmed(suspects, signal);
      const lacksValues = entries.length > 0 && entries.every(({ value }) => !value);
      const introduction = [
        h("p", "", nameText(file.name), ` has ${plural(entries.length, "key")}.`),
        isPartial &&
          notice("warn", "These are only the first keys of a range, as after get --limit."),
        lacksValues && notice("warn", "All values are empty, as after get --keys-only."),
        !!typedKey && notice("warn", `${escapeKey(typedKey)} ${TYPED_WARNING}`),
      ];
      return preview(JOB, entries, introduction, progress, signal);
    },
  });
}

/**
 * Returns the first key whose exported version the store does not have with the same value.
 * @param {ReturnType<typeof parseKeyFile>["suspects"]} suspects @param {AbortSignal} signal
 */
async function firstUnconfirmed(suspects, signal) {
  for (const { key, value, modRevision } of suspects.slice(0, CHECKED_SUSPECTS_MAX)) {
    // The file may come from another cluster, which has revisions that this one lacks.
    const versions = await versionsAt(key, modRevision, signal).catch(() => []);
    if (versions[0]?.value !== value) return key;
  }
  return suspects.at(CHECKED_SUSPECTS_MAX)?.key;
}

/** @param {File} file */
async function read(file) {
  if (file.size > BULK_BYTES_MAX)
    throw new Error(`the file is larger than ${size(BULK_BYTES_MAX)}; use raft-kv import`);
  return parseKeyFile(new Uint8Array(await file.arrayBuffer()));
}
