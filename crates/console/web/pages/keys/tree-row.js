// One line of the tree of keys.

import { h } from "../../lib/dom.js";
import { integer, size } from "../../lib/format.js";
import { icon } from "../../ui/icons.js";
import { rangeText, shortName } from "../../ui/text.js";
import { muted } from "../../ui/widgets.js";

/** @import { Row } from "./tree-model.js" */

/** Tells whether the row is an open folder. @param {Row} row */
export const isOpen = ({ folder, item }) =>
  Boolean(item?.isFolder && folder.children.has(item.name));

/** @param {Row} row @param {() => void} toggle */
export function rowContent({ item, page, folder }, toggle) {
  const indent = h("span", "twisty");
  if (!item && page.isSkipped) return [indent, h("span", "more", "Show the keys in between")];
  if (!item) return [indent, muted(page.items ? "No keys" : "Loading…")];
  const label = h(
    "span",
    "name",
    item.range ? rangeText(item.range) : shortName(folder.prefix, item.name),
  );
  if (!item.isFolder) {
    const lease = item.isLeased && h("span", { title: "Has a lease" }, icon("leases"));
    return [
      indent,
      icon("file"),
      label,
      lease,
      item.valueBytes !== undefined && h("small", "", size(item.valueBytes)),
    ];
  }
  /** @param {Event} event */
  const onclick = (event) => {
    event.stopPropagation();
    toggle();
  };
  const twisty = h("span", { class: "twisty", onclick }, icon("chevron"));
  return [twisty, icon("folder"), label, item.keys && h("small", "count", integer(item.keys))];
}
