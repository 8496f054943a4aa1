// The results of a search. The member searches all keys, not only those that the tree has loaded.

import { find } from "../../api/keys.js";
import { readablePrefixes } from "../../cluster/access.js";
import { fromText } from "../../lib/bytes.js";
import { h, update } from "../../lib/dom.js";
import { integer, plural } from "../../lib/format.js";
import { keyParam, numberParam, param } from "../../ui/router.js";
import { escaped, keyText } from "../../ui/text.js";
import { button, emptyState, errorNotice } from "../../ui/widgets.js";
import { openLink } from "./links.js";

/** @import { Match } from "../../api/keys.js" */

const BATCH_MATCHES = 100;

/** Runs the search of the current link. @param {AbortSignal} signal */
export function showResults(signal) {
  const element = h("div", { class: "results", onkeydown: moveFocus });
  const pages = find(
    readablePrefixes(keyParam("under")),
    query(),
    BATCH_MATCHES,
    numberParam("rev"),
    signal,
  );
  /** @type {Match[]} */
  const matches = [];
  let [scanned, isRunning, isDone] = [0, false, false];
  const render = () => {
    const found = `${plural(matches.length, "match", "matches")} in ${plural(scanned, "key")}`;
    const status = isRunning ? `Searching… ${found}` : isDone ? found : `${found} so far`;
    const more = !isRunning && !isDone && button("Find more", "", run, { class: "small" });
    const none = emptyState("search", "No matches", `${integer(scanned)} keys were searched.`);
    const summary = h("p", { role: "status" }, status);
    update(element, isDone && !matches.length ? none : [summary, matches.map(resultRow), more]);
  };
  const run = async () => {
    const wanted = matches.length + BATCH_MATCHES;
    try {
      for (isRunning = true; !isDone && matches.length < wanted; ) {
        render();
        const { value: page } = await pages.next();
        matches.push(...(page?.matches ?? []));
        scanned += page?.scanned ?? 0;
        isDone = page?.isLast ?? true;
      }
      isRunning = false;
      render();
    } catch (error) {
      update(element, errorNotice(error, "search"));
    }
  };
  addEventListener("hashchange", () => element.querySelector("a") && render(), { signal });
  run();
  return element;
}

function query() {
  const isRegex = Boolean(param("regex"));
  const pattern = isRegex ? fromText(param("q")) : keyParam("q");
  return { pattern, isRegex, ignoresCase: !param("case"), inValues: param("in") === "values" };
}

/** @param {Match} match */
function resultRow({ key, excerpt, start, end }) {
  /**
   * Marks the match, and shows at most `context` bytes before it.
   * @param {string} bytes @param {number} context
   */
  const marked = (bytes, context) => {
    const before = bytes.slice(Math.max(0, start - context), start);
    const mark = h("mark", "", escaped(bytes.slice(start, Math.min(end, start + 160)), "\n\t"));
    const parts = [escaped(before, "\n\t"), mark, escaped(bytes.slice(end, end + 160), "\n\t")];
    return h("bdi", { class: "mono", dir: "ltr" }, start > context && "…", parts);
  };
  const props = { href: openLink(key, false), "aria-current": String(key === keyParam("key")) };
  if (param("in") !== "values") return h("a", props, marked(key, 160));
  return h("a", props, keyText(key), h("small", "", marked(excerpt, 16)));
}

/** @param {KeyboardEvent} event */
function moveFocus(event) {
  const { nextElementSibling, previousElementSibling } = /** @type {Element} */ (event.target);
  const next = { ArrowDown: nextElementSibling, ArrowUp: previousElementSibling }[event.key];
  if (!(next instanceof HTMLElement)) return;
  event.preventDefault();
  next.focus();
}
