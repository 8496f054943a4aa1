// A key or prefix as a heading, with a link for each folder above it.

import { h } from "../lib/dom.js";
import { foldersOf } from "../lib/ranges.js";
import { icon } from "./icons.js";
import { keyText } from "./text.js";

/** @import { Bytes } from "../lib/bytes.js" */

/** Deeper folders are part of the last name. */
const LINKS_MAX = 32;

/** @param {Bytes} name @param {(prefix: Bytes) => string} linkTo */
export function breadcrumbs(name, linkTo) {
  if (!name) return h("h2", "breadcrumbs", "All keys");
  const folders = foldersOf(name.slice(0, -1)).slice(0, LINKS_MAX);
  const links = folders.map((prefix, index) =>
    h("a", { href: linkTo(prefix) }, keyText(prefix.slice(folders[index - 1]?.length))),
  );
  const all = h("a", { href: linkTo(""), title: "All keys", class: "root" }, icon("folder"));
  return h("h2", "breadcrumbs", all, links, keyText(name.slice(folders.at(-1)?.length)));
}
