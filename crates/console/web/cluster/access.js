// The permissions of the user. They decide what the console offers; members enforce them.

import { permissionsOf, rolesOf } from "../api/auth.js";
import { mapLimited } from "../lib/lists.js";
import { covers, isPrefix, outermost, prefixRange } from "../lib/ranges.js";

/** @import { KeyRange } from "../lib/ranges.js" */

const ALL_KEYS = prefixRange("");

export const access = {
  /** Empty while authentication is disabled. */
  user: "",
  isAdmin: true,
  readable: [ALL_KEYS],
  writable: [ALL_KEYS],
};

/** Reads the permissions of a user. @param {string} user */
export async function loadAccess(user) {
  const roles = user ? await rolesOf(user) : ["root"];
  const isAdmin = roles.includes("root");
  const permissions = isAdmin ? [] : (await mapLimited(roles, permissionsOf)).flat();
  /** @param {string} action */
  const ranges = (action) =>
    isAdmin ? [ALL_KEYS] : outermost(permissions.filter(({ type }) => type.includes(action)));
  Object.assign(access, { user, isAdmin, readable: ranges("READ"), writable: ranges("WRITE") });
}

/** @param {KeyRange} range */
export const canRead = (range) => covers(access.readable, range);

/**
 * Tells whether the user may compare and swap, which needs both permissions.
 * @param {KeyRange} range
 */
export const canChange = (range) => canRead(range) && covers(access.writable, range);

/** Returns the largest readable prefixes at or below `prefix`. */
export function readablePrefixes(prefix = "") {
  if (canRead(prefixRange(prefix))) return [prefix];
  const below = access.readable.filter((range) => isPrefix(range) && range.key.startsWith(prefix));
  return below.map((range) => range.key);
}
