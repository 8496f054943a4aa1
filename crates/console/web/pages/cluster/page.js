// The cluster at a glance.

import { memberStatuses } from "../../api/monitor.js";
import { access } from "../../cluster/access.js";
import { recentEvents, refreshJournal } from "../../cluster/journal.js";
import { memberName, onClusterChange } from "../../cluster/state.js";
import { h, update } from "../../lib/dom.js";
import { clock } from "../../lib/format.js";
import { poll } from "../../lib/poll.js";
import { linkWith, navigate, param } from "../../ui/router.js";
import { nameText } from "../../ui/text.js";
import {
  badge,
  card,
  emptyState,
  errorNotice,
  muted,
  Pager,
  pageHeader,
  segmented,
  table,
} from "../../ui/widgets.js";
import { backupCard } from "./backup.js";
import { createCharts } from "./charts.js";
import { followingCard, refreshFollowing } from "./following.js";
import { membersTable, recordStatuses } from "./members.js";
import { clusterFacts, problems, summary } from "./summary.js";

/** Messages of a healthy member, which would soon push an election off the first page. */
const ROUTINE = /^(wrote a checkpoint|disk scrub found no corruption|removed expired backups)/;

/** @type {import("../../ui/router.js").Page} */
export function clusterPage(root, signal) {
  const [top, bottom] = [h("div", "stack"), h("div")];
  const charts = createCharts();
  root.append(
    top,
    h(
      "div",
      "charts",
      charts.map((chart) => chart.element),
    ),
    backupCard(signal),
    bottom,
  );

  const renderTop = () => {
    const header = pageHeader("Cluster", clusterFacts());
    update(top, header, problems(), followingCard(), summary(), membersTable());
  };
  onClusterChange(renderTop, signal);
  poll(signal, 1000, () => refreshFollowing(signal));
  poll(signal, 750, () => memberStatuses(signal).then(recordStatuses, () => recordStatuses([])));
  poll(signal, 1000, () => {
    for (const chart of charts) chart.render();
  });

  /** @type {unknown} */
  let error;
  const renderEvents = () => update(bottom, eventsCard(pager, error));
  const pager = new Pager(10, renderEvents);
  poll(signal, 1000, async () => {
    if (access.isAdmin) error = await refreshJournal(signal).catch((failure) => failure);
    renderEvents();
  });
  return renderEvents;
}

/** @param {Pager} pager @param {unknown} error */
function eventsCard(pager, error) {
  const events = recentEvents().filter(({ message }) => param("events") || !ROUTINE.test(message));
  /** @param {string} choice */
  const choose = (choice) => navigate(linkWith({ events: choice }), true);
  const filter = segmented(
    "Events",
    [
      ["", "Notable"],
      ["all", "All"],
    ],
    param("events"),
    choose,
  );
  const hint = access.isAdmin
    ? "Elections, repairs and warnings appear here."
    : "Elections and outages appear here. Only administrators see the members' logs.";
  /** @type {Record<string, import("../../ui/widgets.js").Tone>} */
  const tones = { warn: "warn", error: "bad" };
  const rows = table(pager.slice(events), (event) => event.milliseconds + event.memberId, [
    ["Time", (event) => muted(clock(event.milliseconds))],
    ["Member", (event) => nameText(memberName(event.memberId))],
    ["Level", (event) => badge(tones[event.level] ?? "", event.level), "optional"],
    ["Event", (event) => [nameText(event.message), " ", muted(nameText(event.fields))], "wide"],
  ]);
  return card(
    "Recent events",
    [pager.controls(events.length), access.isAdmin && filter],
    errorNotice(error, "read the members' logs"),
    events.length ? rows : emptyState("clock", "No events yet", hint),
  );
}
