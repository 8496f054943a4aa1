// The space that each prefix takes.

import { access } from "../../cluster/access.js";
import { current } from "../../cluster/state.js";
import { escapeKey } from "../../lib/bytes.js";
import { h, update } from "../../lib/dom.js";
import { integer, percent, size } from "../../lib/format.js";
import { sum } from "../../lib/lists.js";
import { breadcrumbs } from "../../ui/breadcrumbs.js";
import { icon } from "../../ui/icons.js";
import { keyLink, keyParam, link } from "../../ui/router.js";
import { shortName } from "../../ui/text.js";
import {
  button,
  emptyState,
  errorNotice,
  legendItem,
  loadingState,
  meter,
  muted,
  pageHeader,
  stat,
  table,
} from "../../ui/widgets.js";
import { compactHistory } from "./compaction.js";
import { measure, totalBytes } from "./measure.js";
import { picture } from "./picture.js";
import { followQuotas } from "./quotas.js";

/** @import { Size } from "../../api/keys.js" */
/** @import { Bytes } from "../../lib/bytes.js" */

/** @type {import("../../ui/router.js").Page} */
export function spacePage(root, signal) {
  const prefix = keyParam("prefix");
  /** @type {Size[]} */
  let sizes = [];
  let isRunning = false;
  /** @type {unknown} */
  let error;
  const render = () => {
    const progress = isRunning && muted(`Measuring… ${integer(sum(sizes, (it) => it.keys))} keys`);
    const refresh = button("Measure again", "restore", run, { disabled: isRunning });
    const compact =
      access.isAdmin &&
      button("Compact", "trash", () => compactHistory(run), { disabled: isRunning });
    const nothing = isRunning
      ? loadingState()
      : emptyState("space", "No keys", "Nothing that you may read takes space here.");
    const quotas = h("div", { class: "quotas", "data-id": "quotas" }, renderQuotas());
    const problem = errorNotice(error, "measure the keys");
    const content =
      !problem && sizes.length ? report(prefix, sizes, quotas) : [quotas, problem ?? nothing];
    update(root, pageHeader("Space", progress, refresh, compact), content);
  };
  const renderQuotas = followQuotas(prefix, spaceLink, render, signal);
  const run = async () => {
    [isRunning, error] = [true, undefined];
    render();
    try {
      for await (sizes of measure(prefix, signal)) render();
    } catch (failure) {
      error = failure;
    }
    isRunning = false;
    render();
  };
  addEventListener("resize", render, { signal });
  run();
}

/** @param {Bytes} prefix @param {Size[]} sizes @param {Node} quotas */
function report(prefix, sizes, quotas) {
  const [live, past] = [sum(sizes, (it) => it.liveBytes), sum(sizes, (it) => it.historyBytes)];
  const { storeBytes } = current();
  /** @param {Size} entry */
  const describe = ({ name, isFolder }) => ({
    href: name ? (isFolder ? spaceLink(name) : keyLink(name)) : undefined,
    label: name ? shortName(prefix, name) : "Smaller entries",
  });
  /** @param {Size} entry */
  const nameCell = (entry) => {
    const { href, label } = describe(entry);
    return href
      ? h("a", { class: "entry", href }, icon(entry.isFolder ? "folder" : "file"), label)
      : muted(label);
  };
  const largest = Math.max(...sizes.map(totalBytes));
  const rows = table(sizes, (entry) => entry.name, [
    ["Name", nameCell, "wide"],
    [
      "",
      (it) => meter(["accent", it.liveBytes / largest], ["past", it.historyBytes / largest]),
      "bar optional",
    ],
    ["Share", (it) => percent(totalBytes(it) / (live + past)), "number optional"],
    ["Keys", (it) => integer(it.keys), "number"],
    ["Live", (it) => size(it.liveBytes), "number"],
    ["History", (it) => size(it.historyBytes), "number"],
  ]);
  const legend = h("div", "tools", legendItem("accent", "Live"), legendItem("past", "History"));
  return [
    h(
      "div",
      "stats",
      stat(
        "Keys",
        integer(sum(sizes, (it) => it.keys)),
        h("a", { href: keyLink(prefix, true) }, "Browse them"),
      ),
      stat("Live", size(live), "keys and current values"),
      stat("History", size(past), "a compaction frees it"),
      stat("Whole store", size(storeBytes), "with its index"),
    ),
    quotas,
    h(
      "section",
      "card",
      h("header", "", breadcrumbs(prefix, spaceLink), legend),
      picture(sizes, describe),
      rows,
    ),
  ];
}

/** @param {Bytes} prefix */
const spaceLink = (prefix) => link("space", { prefix: escapeKey(prefix) });
