// An open key: its facts and actions, and its value or history.

import { history } from "../../api/keys.js";
import { canChange } from "../../cluster/access.js";
import { followStore } from "../../cluster/follow.js";
import { h, update } from "../../lib/dom.js";
import { hexId, integer, size } from "../../lib/format.js";
import { encryptionProvider, kubernetesObject } from "../../lib/kubernetes.js";
import { singleKey } from "../../lib/ranges.js";
import { link, linkWith, param } from "../../ui/router.js";
import { shortcut } from "../../ui/shortcuts.js";
import { keyText } from "../../ui/text.js";
import { badge, button, emptyState, errorNotice, facts, loadingState } from "../../ui/widgets.js";
import { deleteKey } from "./deletion.js";
import { editKey, restoreVersion } from "./editor.js";
import { showHistory, timeOf } from "./history.js";
import { detailHeader } from "./links.js";
import { ValueView } from "./value.js";

/** @import { Version } from "../../api/keys.js" */
/** @import { Bytes } from "../../lib/bytes.js" */

/** @param {Bytes} key @param {number} revision @param {AbortSignal} signal */
export function showKey(key, revision, signal) {
  const top = h("div", "", detailHeader(key), loadingState());
  const isHistory = param("tab") === "history";
  const value = new ValueView();
  /** @type {Version | undefined} */
  let version;
  /** @type {Node | undefined} */
  let missing;
  const load = async () => {
    // The value may be large, and is fetched again only after it has changed.
    const newest = async (keysOnly = false) =>
      (await history(key, revision, 1, keysOnly, signal)).versions.at(0);
    if (!version || (await newest(true))?.modRevision !== version.modRevision)
      version = await newest();
    missing = existing(version) ? undefined : missingState(version, revision);
    value.show(existing(version)?.value);
  };
  followStore(signal, revision, load, (error) => {
    const kv = existing(version);
    const header = detailHeader(key, kv && canChange(singleKey(key)) && actions(kv, revision));
    const state = !isHistory && missing?.cloneNode(true);
    update(
      top,
      header,
      errorNotice(error, "read the key"),
      kv && keyFacts(kv),
      (kv || missing) && tabs(isHistory),
      state,
    );
  });
  return h("div", "", top, isHistory ? showHistory(key, revision, signal) : value.element);
}

/** @param {Version | undefined} version */
const existing = (version) => (version?.isDeletion ? undefined : version);

/** @param {Version | undefined} deletion @param {number} revision */
function missingState(deletion, revision) {
  if (deletion) {
    const hint = `It was deleted at revision ${integer(deletion.modRevision)}. Its history can restore it.`;
    return emptyState("trash", "This key was deleted", hint);
  }
  return emptyState(
    "keys",
    revision ? "This key did not exist at that time" : "This key does not exist",
  );
}

/** @param {Version} kv @param {number} revision */
function actions(kv, revision) {
  if (revision) return button("Restore this version", "restore", () => restoreVersion(kv));
  return [
    button("Edit", "edit", () => editKey(kv), shortcut("e")),
    button("Delete", "trash", () => deleteKey(kv), { class: "danger" }),
  ];
}

/** @param {boolean} isHistory */
function tabs(isHistory) {
  const [value, versions] = [linkWith({ tab: "", v: "" }), linkWith({ tab: "history" })];
  return h(
    "div",
    "tabs",
    h(
      "a",
      { href: value, "aria-current": String(!isHistory), ...(isHistory && shortcut("h")) },
      "Value",
    ),
    h(
      "a",
      { href: versions, "aria-current": String(isHistory), ...(!isHistory && shortcut("h")) },
      "History",
    ),
  );
}

/** @param {Version} kv */
function keyFacts(kv) {
  const lease =
    kv.lease &&
    h("a", { class: "mono", href: link("leases", { q: hexId(kv.lease) }) }, hexId(kv.lease));
  return [
    kubernetesLine(kv.value),
    facts(
      ["Modified", timeOf(kv)],
      ["Revision", integer(kv.modRevision)],
      ["Created at revision", integer(kv.createRevision)],
      ["Version", integer(kv.version)],
      ["Size", size(kv.value.length)],
      lease !== "" && ["Lease", lease],
    ),
  ];
}

/** @param {Bytes} value */
function kubernetesLine(value) {
  const provider = encryptionProvider(value);
  if (provider)
    return h(
      "p",
      "kubernetes",
      badge("accent", "Kubernetes"),
      `Encrypted at rest with ${provider}`,
    );
  const object = kubernetesObject(value);
  if (!object) return undefined;
  const name = keyText([object.namespace, object.name].filter(Boolean).join("/"));
  const kind = badge("accent", "Kubernetes ", keyText(object.kind));
  return h("p", "kubernetes", kind, name, h("span", "muted", keyText(object.apiVersion)));
}
