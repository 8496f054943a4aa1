// An open folder: its first entries, and the actions on all of its keys.

import { count, list } from "../../api/keys.js";
import { canChange, canRead } from "../../cluster/access.js";
import { followStore } from "../../cluster/follow.js";
import { escapeKey } from "../../lib/bytes.js";
import { h, update } from "../../lib/dom.js";
import { integer, plural, size } from "../../lib/format.js";
import { prefixRange } from "../../lib/ranges.js";
import { icon } from "../../ui/icons.js";
import { link, linkWith, navigate } from "../../ui/router.js";
import { shortName } from "../../ui/text.js";
import {
  badge,
  button,
  emptyState,
  errorNotice,
  loadingState,
  muted,
  table,
} from "../../ui/widgets.js";
import { deletePrefix } from "./deletion.js";
import { exportPrefix } from "./export.js";
import { detailHeader, openLink } from "./links.js";
import { restorePrefix } from "./restore.js";

/** @import { Entry } from "../../api/keys.js" */
/** @import { Bytes } from "../../lib/bytes.js" */

const ENTRIES_MAX = 50;

/** @param {Bytes} prefix @param {number} revision @param {AbortSignal} signal */
export function showFolder(prefix, revision, signal) {
  const range = prefixRange(prefix);
  if (!canRead(range)) {
    const hint = "You may read only some of these keys. The tree lists them.";
    return h("div", "", detailHeader(prefix), emptyState("lock", "Choose a key or folder", hint));
  }
  const element = h("div", "", detailHeader(prefix), loadingState());
  /** @type {Awaited<ReturnType<typeof list>> | undefined} */
  let page;
  let keys = 0;
  const load = async () => {
    const listing = list(prefix, "", ENTRIES_MAX, revision, signal);
    [page, { keys }] = await Promise.all([listing, count(range, revision, signal)]);
  };
  followStore(signal, revision, load, (error) => {
    const header = detailHeader(prefix, keys > 0 && actions(prefix, revision, keys));
    const entries = page && entriesTable(prefix, page.entries, Boolean(page.next));
    update(element, header, errorNotice(error, "list the folder"), entries);
  });
  return element;
}

/** @param {Bytes} prefix @param {number} revision @param {number} keys */
function actions(prefix, revision, keys) {
  const search = () => {
    navigate(linkWith({ under: escapeKey(prefix) }));
    document.querySelector("input")?.focus();
  };
  const isChangeable = canChange(prefixRange(prefix));
  return [
    badge("", plural(keys, "key")),
    prefix && button("Search", "search", search),
    !revision &&
      button("Space", "space", () => navigate(link("space", { prefix: escapeKey(prefix) }))),
    button("Export", "download", () => exportPrefix(prefix, revision)),
    revision > 0 &&
      isChangeable &&
      button("Restore", "restore", () => restorePrefix(prefix, revision)),
    prefix &&
      !revision &&
      isChangeable &&
      button("Delete", "trash", () => deletePrefix(prefix), { class: "danger" }),
  ];
}

/** @param {Bytes} prefix @param {Entry[]} entries @param {boolean} hasMore */
function entriesTable(prefix, entries, hasMore) {
  if (entries.length === 0) {
    return emptyState(
      "keys",
      "No keys",
      prefix
        ? "No key begins with this prefix. Go back in time to restore deleted keys."
        : "The store is empty.",
    );
  }
  /** @param {Entry} entry */
  const name = ({ name, isFolder }) =>
    h(
      "a",
      { class: "entry", href: openLink(name, isFolder) },
      icon(isFolder ? "folder" : "file"),
      shortName(prefix, name),
    );
  const rows = table(entries, (entry) => entry.name, [
    ["Name", name, "wide"],
    [
      "Contents",
      (entry) => (entry.isFolder ? plural(entry.keys, "key") : size(entry.valueBytes ?? 0)),
      "number",
    ],
    [
      "Revision",
      (entry) => (entry.isFolder ? muted("–") : integer(entry.modRevision)),
      "number optional",
    ],
  ]);
  return [
    rows,
    hasMore && h("footer", "", `These are the first ${entries.length} entries. The tree has all.`),
  ];
}
