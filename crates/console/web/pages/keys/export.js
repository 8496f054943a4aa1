// Saves the keys of a prefix, all from one revision, as a JSON file.

import { count, scan } from "../../api/keys.js";
import { h, update } from "../../lib/dom.js";
import { integer, plural } from "../../lib/format.js";
import { prefixRange } from "../../lib/ranges.js";
import { openLoadedDialog } from "../../ui/dialog.js";
import { rangeText } from "../../ui/text.js";
import { meter } from "../../ui/widgets.js";

/** @import { KeyRange } from "../../lib/ranges.js" */

/** @param {import("../../lib/bytes.js").Bytes} prefix @param {number} pastRevision */
export function exportPrefix(prefix, pastRevision) {
  openLoadedDialog("Export keys", async () => {
    const range = prefixRange(prefix);
    const counted = await count(range, pastRevision);
    const revision = pastRevision || counted.revision;
    const progress = h("div");
    const format =
      "The file is JSON, with keys and values in base64. Import and raft-kv import read it.";
    return {
      title: `Export ${plural(counted.keys, "key")}`,
      body: [
        h("p", "", rangeText(range), ` at revision ${integer(revision)}`),
        h("small", "", format),
        progress,
      ],
      confirm: "Download",
      action: async (signal) => {
        const file = await collect(range, revision, signal, (keys) =>
          update(progress, meter(["accent", keys / counted.keys])),
        );
        const name =
          prefix
            .match(/[\w-]+/g)
            ?.join("-")
            .slice(0, 80) ?? "keys";
        download(file, `${name}-${revision}.json`);
        return `Exported ${plural(counted.keys, "key")}`;
      },
    };
  });
}

/**
 * @param {KeyRange} range @param {number} revision @param {AbortSignal} signal
 * @param {(keys: number) => void} onProgress
 */
async function collect(range, revision, signal, onProgress) {
  // A browser can keep blobs on disk, unlike strings.
  const parts = [new Blob([`{"header":{"revision":"${revision}"},"kvs":[\n`])];
  let keys = 0;
  for await (const page of scan(range, revision, signal)) {
    parts.push(new Blob([keys ? ",\n" : "", page.text]));
    keys += page.kvs.length;
    onProgress(keys);
  }
  return new Blob([...parts, `\n],"count":"${keys}"}\n`], { type: "application/json" });
}

/** @param {Blob} file @param {string} name */
function download(file, name) {
  const href = URL.createObjectURL(file);
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
