// The token of this tab. It survives a reload, and is gone when the tab closes.

import { OWN_URL } from "./identity.js";

/** A proxy may serve several clusters at one origin, which has only one session storage. */
const ITEM = `raft-kv-login ${OWN_URL}`;

/** @type {{ user: string, token: string, clusterId: string }} */
export const credentials = {
  user: "",
  token: "",
  clusterId: "",
  ...JSON.parse(sessionStorage.getItem(ITEM) ?? "{}"),
};

/** Dispatches `rejected` when a member requires a new login. */
export const loginEvents = new EventTarget();

/** @param {string} user @param {string} token @param {string} [clusterId] its issuer */
export function storeCredentials(user, token, clusterId = "") {
  sessionStorage.setItem(
    ITEM,
    JSON.stringify(Object.assign(credentials, { user, token, clusterId })),
  );
}
