// The login form. It covers the page, so that an edit survives the expiry of a token.

import { logIn } from "../api/auth.js";
import { credentials, storeCredentials } from "../api/credentials.js";
import { h, update } from "../lib/dom.js";
import { suspendPolls } from "../lib/poll.js";
import { brand } from "./shell.js";
import { errorNotice, field, notice, textInput } from "./widgets.js";

/** @type {Promise<void> | undefined} */
let pending;

/** Shows the form unless it is open, and resolves after the login. */
export function requireLogin() {
  pending ??= new Promise((resolve) => {
    const dialog = h("dialog", { class: "login", "aria-label": "Log in", closedby: "none" });
    const form = loginForm(() => {
      pending = undefined;
      dialog.remove();
      suspendPolls(false);
      resolve();
    });
    suspendPolls(true);
    storeCredentials(credentials.user, "");
    // Without `closedby`, a browser closes a dialog at Escape.
    dialog.onclose = () => dialog.showModal();
    dialog.append(form);
    document.body.append(dialog);
    dialog.showModal();
  });
  return pending;
}

/** @param {() => void} onSuccess */
function loginForm(onSuccess) {
  const { user } = credentials;
  const name = textInput({ autocomplete: "username", value: user, autofocus: !user });
  const password = textInput({
    type: "password",
    autocomplete: "current-password",
    autofocus: !!user,
  });
  const status = h("div", "problem", user && notice("accent", "Your session has ended."));
  const submit = h("button", "solid", "Log in");
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    submit.disabled = true;
    await logIn(name.value, password.value).then(onSuccess, (error) => {
      update(status, errorNotice(error, "log in"));
      password.select();
    });
    submit.disabled = false;
  };
  const fields = [field("User", name), field("Password", password)];
  return h("form", { class: "card", onsubmit }, brand(), fields, status, submit);
}
