// The clients, users and prefixes that cause the load, and the slow requests.

import { top } from "../../api/monitor.js";
import { access } from "../../cluster/access.js";
import { refreshJournal } from "../../cluster/journal.js";
import { members } from "../../cluster/state.js";
import { h, update } from "../../lib/dom.js";
import { poll } from "../../lib/poll.js";
import { linkWith, navigate, numberParam } from "../../ui/router.js";
import {
  button,
  emptyState,
  errorNotice,
  loadingState,
  muted,
  Pager,
  pageHeader,
  segmented,
} from "../../ui/widgets.js";
import { budgetsCard, busyBudgets } from "./budgets.js";
import { slowRequestsCard } from "./slow.js";
import { topCards } from "./top.js";

/** @type {import("../../ui/router.js").Page} */
export function loadPage(root, signal) {
  if (!access.isAdmin) {
    const hint = "It names other users' clients and keys, so it needs the role root.";
    return root.append(
      pageHeader("Load"),
      emptyState("lock", "Only administrators see the load", hint),
    );
  }
  /** @type {Awaited<ReturnType<typeof top>> | undefined} */
  let counts;
  /** @type {unknown} */
  let error;
  let isPaused = false;
  const togglePause = () => {
    isPaused = !isPaused;
    render();
  };
  const render = () => {
    const scope =
      counts && muted(`${counts.length} of ${members().length} members, counted for 2 s`);
    const header = pageHeader(
      "Load",
      scope,
      button(isPaused ? "Resume" : "Pause", "", togglePause),
    );
    const busy = busyBudgets(counts?.flatMap((it) => it.budgets) ?? []);
    const lists = counts ? topCards(counts, depthChooser()) : loadingState("Counting requests…");
    update(
      root,
      header,
      errorNotice(error, "count requests"),
      h("div", "stack", busy.length > 0 && budgetsCard(busy), lists),
      slowRequestsCard(pager),
    );
  };
  const pager = new Pager(10, render);
  poll(signal, 200, async () => {
    if (isPaused) return;
    refreshJournal(signal).then(render, () => {});
    try {
      const fresh = await top(depth(), signal);
      if (!isPaused) counts = fresh;
      error = undefined;
    } catch (failure) {
      error = failure;
    }
    render();
  });
  return render;
}

const depth = () => Math.min(numberParam("depth"), 32) || 2;

function depthChooser() {
  /** @type {[number, string][]} */
  const choices = [1, 2, 3, 4].map((level) => [level, String(level)]);
  return [
    muted("Depth"),
    segmented("Depth", choices, depth(), (level) => navigate(linkWith({ depth: level }), true)),
  ];
}
