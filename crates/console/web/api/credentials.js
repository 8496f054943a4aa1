// The token of this tab. It survives a reload, and is gone when the tab closes.

const ITEM = "raft-kv-login";

/** @type {{ user: string, token: string }} */
export const credentials = {
  user: "",
  token: "",
  ...JSON.parse(sessionStorage.getItem(ITEM) ?? "{}"),
};

/** Dispatches `rejected` when a member requires a new login. */
export const loginEvents = new EventTarget();

/** @param {string} user @param {string} token */
export function storeCredentials(user, token) {
  sessionStorage.setItem(ITEM, JSON.stringify(Object.assign(credentials, { user, token })));
}
