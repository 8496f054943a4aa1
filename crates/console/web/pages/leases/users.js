// The number of each user's leases, and the revocation of its leaked ones.

import { usedLeases } from "../../api/clients.js";
import { Code, hasCode } from "../../api/http.js";
import { revokeLease, timeToLive } from "../../api/leases.js";
import { escapeKey } from "../../lib/bytes.js";
import { h, update } from "../../lib/dom.js";
import { integer, plural } from "../../lib/format.js";
import { mapLimited } from "../../lib/lists.js";
import { missingNotices } from "../../ui/clients.js";
import { openLoadedDialog } from "../../ui/dialog.js";
import { link } from "../../ui/router.js";
import { keyText } from "../../ui/text.js";
import { button, card, errorNotice, meter, muted, table } from "../../ui/widgets.js";

/** @import { UsedLease } from "../../api/clients.js" */
/** @import { Bytes } from "../../lib/bytes.js" */
/** @typedef {ReturnType<typeof countByUser>[number]} UserCount */

/** A younger lease may be about to get its first key. */
const LEAKED_SECONDS_MIN = 2;

const LEAKED =
  "A leaked lease has no keys, was never renewed, is older than half of its TTL, " +
  "and its connection is closed. " +
  "A lease without keys counts as unknown, and is kept, if the members do not know its last use.";

/**
 * Clients renew after a third of the TTL, so the first renewal of an old lease is overdue.
 * @param {{ grantedSeconds: number, remainingSeconds: number }} lease
 */
const isOld = ({ grantedSeconds, remainingSeconds }) =>
  remainingSeconds >= 0 &&
  grantedSeconds - remainingSeconds > Math.max(Math.floor(grantedSeconds / 2), LEAKED_SECONDS_MIN);

/** @param {UsedLease} lease */
const isUnknown = (lease) => lease.keys === 0 && !lease.lastUse;

/** `crates/cli/src/clients/leases.rs` has the same rule. @param {UsedLease} lease */
const isLeaked = (lease) =>
  lease.keys === 0 && isOld(lease) && lease.lastUse?.isOpen === false && !lease.lastUse.isRenewal;

/** Returns a row for each user, those with the most leases first. @param {UsedLease[]} leases */
export function countByUser(leases) {
  const rows = Array.from(
    Map.groupBy(leases, (lease) => lease.user),
    ([user, own]) => ({
      user,
      leases: own.length,
      leaked: own.filter(isLeaked).length,
      unknown: own.filter(isUnknown).length,
    }),
  );
  return rows.sort((a, b) => b.leases - a.leases);
}

/** @param {UserCount[]} counts @param {import("../../ui/widgets.js").Pager} pager */
export function usersCard(counts, pager) {
  if (!counts.some(({ user }) => user)) return undefined;
  /** @param {UserCount} count */
  const name = ({ user }) =>
    user
      ? h("a", { href: link("leases", { q: escapeKey(user) }) }, keyText(user))
      : muted("Unknown");
  /** @param {UserCount} count */
  const revocation = ({ user, leaked }) =>
    user &&
    leaked > 0 &&
    button("Revoke leaked", "", () => revokeLeaked(user), { class: "small danger" });
  const rows = table(pager.slice(counts), (count) => `:${count.user}`, [
    ["User", name, "wide"],
    ["Leases", (count) => integer(count.leases), "number"],
    ["Leaked", (count) => integer(count.leaked), "number"],
    ["Unknown", (count) => integer(count.unknown), "number optional"],
    ["", revocation, "number"],
  ]);
  return card("Leases by user", pager.controls(counts.length), rows, h("footer", "", LEAKED));
}

/** @param {Bytes} user */
function revokeLeaked(user) {
  const title = "Revoke leaked leases";
  openLoadedDialog(title, async () => {
    const { leases, missing } = await usedLeases({ user });
    if (missing.length) {
      const reason = "A lease may be renewed at such a member, so none counts as leaked for now.";
      return { title, body: [missingNotices(missing), h("p", "", reason)] };
    }
    const ids = [...leases.values()].filter(isLeaked).map((lease) => lease.id);
    const [amount, progress] = [plural(ids.length, "leaked lease"), h("div", "stack")];
    const counts = ` has ${plural(leases.size, "lease")}, of which ${integer(ids.length)} leaked.`;
    const body = [h("p", "", "The user ", keyText(user), counts), h("small", "", LEAKED), progress];
    if (ids.length === 0) return { title, body };
    return {
      title: `Revoke ${amount}?`,
      body,
      confirm: `Revoke ${amount}`,
      isDestructive: true,
      action: (signal) => revokeAll(ids, progress, signal),
    };
  });
}

/**
 * Stops at the first failure, or when the dialog closes.
 * @param {string[]} ids @param {HTMLElement} progress @param {AbortSignal} signal
 */
async function revokeAll(ids, progress, signal) {
  let [revoked, done] = [0, 0];
  /** @type {unknown} */
  let failure;
  const tally = () => `Revoked ${integer(revoked)} of ${plural(ids.length, "lease")}`;
  await mapLimited(ids, async (id) => {
    if (failure || signal.aborted) return;
    try {
      if (await revokeIfUnused(id)) revoked++;
    } catch (error) {
      failure = error;
    }
    update(progress, h("small", "", tally()), meter(["accent", ++done / ids.length]));
  });
  if (signal.aborted || revoked === ids.length) return tally();
  const kept = h("p", "", "The others were kept, because they have been used in the meantime.");
  return { title: tally(), body: failure ? errorNotice(failure, "revoke the others") : kept };
}

/** Returns false for a lease that got a key or a renewal since it was listed. @param {string} id */
async function revokeIfUnused(id) {
  try {
    const now = await timeToLive(id, true);
    if (now.exists && (now.keys.length > 0 || !isOld(now))) return false;
    await revokeLease(id);
  } catch (error) {
    // The lease has a key that the user may not read or delete.
    if (hasCode(error, Code.PERMISSION_DENIED)) return false;
    if (!hasCode(error, Code.NOT_FOUND)) throw error;
  }
  return true;
}
