// Links within the page of keys. They keep the search and the point in time.

import { escapeKey } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { breadcrumbs } from "../../ui/breadcrumbs.js";
import { linkWith } from "../../ui/router.js";

/** @import { Bytes } from "../../lib/bytes.js" */

/** @param {Bytes} name @param {boolean} isFolder */
export function openLink(name, isFolder) {
  const text = escapeKey(name);
  return linkWith(
    isFolder ? { prefix: text, key: "", tab: "", v: "" } : { key: text, prefix: "", v: "" },
  );
}

/**
 * The heading of an open key or folder.
 * @param {Bytes} name @param {import("../../lib/dom.js").Child[]} tools
 */
export function detailHeader(name, ...tools) {
  const path = breadcrumbs(name, (prefix) => openLink(prefix, true));
  return h("header", "", path, h("div", "tools", tools));
}
