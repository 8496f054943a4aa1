// The difference between two values, line by line.

import { hexDump, isText } from "../../lib/bytes.js";
import { diffLines } from "../../lib/diff.js";
import { h } from "../../lib/dom.js";
import { plural } from "../../lib/format.js";
import { isJson, jsonTokens } from "../../lib/json.js";
import { escaped } from "../../ui/text.js";

/** @import { Bytes } from "../../lib/bytes.js" */

const CONTEXT_LINES = 3;
const SHOWN_LINES_MAX = 2000;

/**
 * @param {Bytes | undefined} old `undefined` if the key did not exist
 * @param {Bytes | undefined} next
 */
export function diffView(old, next) {
  if (old === next) return h("div", "diff", h("p", "skipped", "The value is the same."));
  const [oldLines, nextLines] = comparable([old, next]).map((text) => text?.split("\n") ?? []);
  const changes = diffLines(oldLines, nextLines);
  /** @param {number} index */
  const isNearChange = (index) =>
    changes
      .slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1)
      .some(({ sign }) => sign !== " ");
  const shown = [...changes.keys()].filter(isNearChange);
  /** @param {number} count @param {string} noun */
  const skipped = (count, noun) => count > 0 && h("p", "skipped", plural(count, noun));
  const lines = shown.slice(0, SHOWN_LINES_MAX).map((index, position) => {
    const { sign, line } = changes[index];
    const tag = /** @type {const} */ ({ "-": "del", "+": "ins", " ": "div" })[sign];
    return [
      skipped(index - (shown[position - 1] ?? -1) - 1, "unchanged line"),
      h(tag, "", escaped(line, "\t")),
    ];
  });
  const rest = changes.length - 1 - (shown[lines.length - 1] ?? -1);
  return h(
    "div",
    "diff",
    lines,
    skipped(rest, shown.length > lines.length ? "further line" : "unchanged line"),
  );
}

/**
 * Returns the values in a form with useful lines: indented JSON, text, or a hex dump.
 * @param {(Bytes | undefined)[]} values
 */
function comparable(values) {
  const present = values.filter((value) => value !== undefined);
  if (present.every(isJson)) {
    const indented = values.map((value) => value && jsonTokens(value).join(""));
    // A change of white space alone must be visible too.
    if (indented[0] !== indented[1]) return indented;
  }
  return present.every(isText) ? values : values.map((value) => value && hexDump(value));
}
