// The table of locks and elections, with a row for each holder and waiter.

import { h } from "../../lib/dom.js";
import { hexId, integer } from "../../lib/format.js";
import { keyLink } from "../../ui/router.js";
import { keyText } from "../../ui/text.js";
import { badge, muted, table } from "../../ui/widgets.js";
import { countdown } from "./leases.js";

/** The holder and the first waiters. */
const CLAIMS_MAX = 4;

/** @param {import("./data.js").Lock[]} locks @param {import("./data.js").LeaseCache} cache */
export function locksTable(locks, cache) {
  const rows = locks.flatMap(({ name, claims }) =>
    claims
      .slice(0, CLAIMS_MAX)
      .map((claim, place) => ({ name, claim, place, waiters: claims.length - 1 })),
  );
  /** @param {(typeof rows)[number]} row */
  const client = ({ claim }) => {
    const value = cache.value(claim);
    return h("a", { href: keyLink(claim.key) }, keyText(value?.slice(0, 80) || hexId(claim.lease)));
  };
  return table(rows, (row) => row.claim.key, [
    [
      "Name",
      ({ name, place }) =>
        place === 0 && h("a", { href: keyLink(`${name}/`, true) }, keyText(name)),
      "wide",
    ],
    [
      "State",
      ({ place, waiters }) =>
        place ? badge("", `Waiter ${place} of ${integer(waiters)}`) : badge("good", "Holder"),
    ],
    ["Value or lease", client, "wide optional"],
    ["Since revision", ({ claim }) => muted(integer(claim.createRevision)), "number optional"],
    ["Expires in", ({ claim }) => countdown(cache.lease(claim.lease))],
  ]);
}
