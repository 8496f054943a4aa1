// Users and roles. An administrator sees and changes all; any other user sees its own.

import { isAuthEnabled, permissionsOf, roleNames, rolesOf, userNames } from "../../api/auth.js";
import { ratesByUser } from "../../api/sharing.js";
import { access } from "../../cluster/access.js";
import { h, update } from "../../lib/dom.js";
import { mapLimited } from "../../lib/lists.js";
import { poll, superseding } from "../../lib/poll.js";
import { filterInput } from "../../ui/filter.js";
import { param } from "../../ui/router.js";
import { errorNotice, loadingState, notice, Pager, pageHeader } from "../../ui/widgets.js";
import { rolesCard } from "./roles.js";
import { usersCard } from "./users.js";

/** @type {import("../../ui/router.js").Page} */
export function usersPage(root, signal) {
  const filter = filterInput("Filter by name", signal);
  const [problem, body] = [h("div", "problem"), h("div", "stack", loadingState())];
  root.append(pageHeader("Users and roles", access.isAdmin && filter), problem, body);

  const nextSignal = superseding(signal);
  const refresh = async () => {
    const own = nextSignal();
    try {
      update(body, await load(userPager, rolePager, refresh, own));
      update(problem);
    } catch (error) {
      if (!own.aborted) update(problem, errorNotice(error, "read users and roles"));
    }
  };
  const [userPager, rolePager] = [new Pager(20, refresh), new Pager(20, refresh)];
  poll(signal, 5000, refresh);
  return refresh;
}

/**
 * @param {Pager} userPager @param {Pager} rolePager @param {() => void} onChange
 * @param {AbortSignal} signal
 */
async function load(userPager, rolePager, onChange, signal) {
  const [isEnabled, allUsers, allRoles, rates] = await Promise.all([
    isAuthEnabled(signal),
    access.isAdmin ? userNames(signal) : [access.user],
    access.isAdmin ? roleNames(signal) : rolesOf(access.user, signal),
    ratesByUser(signal),
  ]);
  /** @param {string[]} names */
  const matching = (names) => names.filter((name) => name.includes(param("q")));
  const [userList, roleList] = [matching(allUsers), matching(allRoles)];
  const users = await mapLimited(userPager.slice(userList), async (name) => ({
    name,
    roles: await rolesOf(name, signal),
    rates: rates.get(name),
  }));
  const roles = await mapLimited(rolePager.slice(roleList), async (name) => ({
    name,
    permissions: await permissionsOf(name, signal),
  }));
  const command = h("code", "", "raft-kv auth enable");
  return [
    !isEnabled &&
      notice("warn", [
        "Authentication is off, so every client may do everything. Add the user root, and run ",
        command,
        ".",
      ]),
    !access.isAdmin &&
      notice("accent", "These are your own roles. Only administrators see and change the others."),
    usersCard(users, allRoles, userPager.controls(userList.length), onChange),
    rolesCard(roles, rolePager.controls(roleList.length), onChange),
  ];
}
