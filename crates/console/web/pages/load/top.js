// The load of all members, by prefix, client and user.

import { h } from "../../lib/dom.js";
import { integer, short, size } from "../../lib/format.js";
import { sum } from "../../lib/lists.js";
import { keyLink } from "../../ui/router.js";
import { keyText } from "../../ui/text.js";
import { card, emptyState, meter, muted, stat, table } from "../../ui/widgets.js";

/** @import { Load } from "../../api/monitor.js" */
/** @import { Child } from "../../lib/dom.js" */

const ROWS_MAX = 12;

/**
 * @param {{ clients: Load[], users: Load[], prefixes: Load[] }[]} counts one for each member
 * @param {Child} prefixTools
 */
export function topCards(counts, prefixTools) {
  const clients = counts.flatMap((count) => count.clients);
  const total = combine(clients);
  /** @param {string} name */
  const prefixLink = (name) => h("a", { href: keyLink(name, true) }, keyText(name));
  const byPrefix = loadTable(
    counts.flatMap((count) => count.prefixes),
    "Prefix",
    prefixLink,
    "No prefix, and streams",
  );
  const byUser = loadTable(
    counts.flatMap((count) => count.users),
    "User",
    keyText,
    "No user",
  );
  return [
    h(
      "div",
      "stats",
      stat("Requests", `${short(total.requests)}/s`, "including this console's"),
      stat("Received", `${size(total.receivedBytes)}/s`, "from clients"),
      stat("Sent", `${size(total.sentBytes)}/s`, "to clients"),
      stat("Watchers", integer(total.watchers), "open now"),
    ),
    card("Top prefixes", prefixTools, byPrefix),
    h(
      "div",
      "pair",
      card("Top clients", "", loadTable(clients, "Address", keyText, "Unknown")),
      card("Top users", "", byUser),
    ),
  ];
}

/** @param {Load[]} loads @returns {Load} */
function combine(loads) {
  return {
    name: loads[0]?.name ?? "",
    isOthers: false,
    requests: sum(loads, (load) => load.requests),
    receivedBytes: sum(loads, (load) => load.receivedBytes),
    sentBytes: sum(loads, (load) => load.sentBytes),
    watchers: sum(loads, (load) => load.watchers),
  };
}

/** Adds up the members' rows by name, and the smallest ones into one row. @param {Load[]} loads */
function ranked(loads) {
  const named = Map.groupBy(
    loads.filter((load) => !load.isOthers),
    (load) => load.name,
  );
  const rows = [...named.values()].map(combine);
  rows.sort(
    (a, b) => b.requests - a.requests || b.sentBytes - a.sentBytes || b.watchers - a.watchers,
  );
  const rest = [...rows.splice(ROWS_MAX), ...loads.filter((load) => load.isOthers)];
  return rest.length ? [...rows, { ...combine(rest), isOthers: true }] : rows;
}

/**
 * @param {Load[]} loads @param {string} heading @param {(name: string) => Child} label
 * @param {string} nameless
 */
function loadTable(loads, heading, label, nameless) {
  const rows = ranked(loads);
  if (rows.length === 0) return emptyState("load", "No requests");
  const largest = Math.max(...rows.map((row) => row.requests)) || 1;
  return table(rows, (row) => (row.isOthers ? "" : `:${row.name}`), [
    [
      heading,
      (row) => (row.isOthers ? muted("All others") : row.name ? label(row.name) : muted(nameless)),
      "wide",
    ],
    ["", (row) => meter(["accent", row.requests / largest]), "bar optional"],
    ["Requests/s", (row) => short(row.requests), "number"],
    ["In/s", (row) => size(row.receivedBytes), "number optional"],
    ["Out/s", (row) => size(row.sentBytes), "number"],
    ["Watchers", (row) => integer(row.watchers), "number optional"],
  ]);
}
