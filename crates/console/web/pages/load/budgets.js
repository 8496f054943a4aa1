// The members' memory budgets that are at least half used, each with its largest holder.

import { memberName } from "../../cluster/state.js";
import { percent, size } from "../../lib/format.js";
import { keyText, nameText } from "../../ui/text.js";
import { card, meter, muted, table } from "../../ui/widgets.js";

/** @import { Budget } from "../../api/sharing.js" */

/** @param {Budget} budget */
const share = ({ used, limit }) => (limit ? used / limit : 0);

/** Returns those budgets, fullest first. @param {Budget[]} all */
export function busyBudgets(all) {
  const busy = all.filter((budget) => share(budget) >= 0.5);
  return busy.sort((a, b) => share(b) - share(a));
}

/** @param {Budget[]} busy */
export function budgetsCard(busy) {
  const rows = table(busy, (it) => it.memberId + it.name, [
    ["Member", (it) => nameText(memberName(it.memberId))],
    ["Budget", (it) => nameText(it.name)],
    ["Largest holder", holder, "wide"],
    ["", (it) => meter(["accent", share(it)]), "bar optional"],
    ["Used", (it) => [percent(share(it)), muted(` of ${size(it.limit)}`)], "number"],
  ]);
  return card("Budgets at least half used", "", rows);
}

/** @param {Budget} budget */
const holder = ({ user, userUsed, client, clientUsed }) => [
  user ? keyText(user) : "No user",
  ` with ${size(userUsed)}`,
  client && muted(", of which ", nameText(client), ` has ${size(clientUsed)}`),
];
