// Modal dialogs, and short confirmations.

import { h, update } from "../lib/dom.js";
import { button, errorNotice } from "./widgets.js";

/** @import { Child } from "../lib/dom.js" */

/**
 * @typedef {object} Step The contents of a dialog.
 * @property {string} title
 * @property {Child} body
 * @property {string} [confirm] the label of the main button
 * @property {boolean} [isDestructive]
 * @property {boolean} [isWide]
 * @property {() => Step} [back]
 * @property {(signal: AbortSignal) => Promise<Step | string | void>} [action] returns the next
 *   step, or closes the dialog with an optional confirmation. The dialog shows an error that it
 * throws.
 */

/** Opens a dialog, and resolves when it has closed. @param {Step} step @returns {Promise<void>} */
export function openDialog(step) {
  const dialog = h("dialog");
  const closed = new AbortController();
  document.body.append(dialog);
  guardEdits(dialog);
  dialog.showModal();
  show(dialog, step, closed.signal);
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      closed.abort();
      dialog.remove();
      resolve();
    });
  });
}

/**
 * Opens a dialog whose first step must be loaded.
 * @param {string} title @param {() => Promise<Step>} load
 */
export async function openLoadedDialog(title, load) {
  return openDialog(await load().catch((error) => ({ title, body: errorNotice(error) })));
}

/** Makes Escape ask first, once a value has been typed. @param {HTMLDialogElement} dialog */
function guardEdits(dialog) {
  let isEdited = false;
  dialog.oninput = ({ target }) => {
    isEdited ||= target instanceof HTMLTextAreaElement;
  };
  /** @param {Event} event */
  const ask = (event) => {
    if (!isEdited) return;
    event.preventDefault();
    openDialog({
      title: "Discard your changes?",
      body: h("p", "", "The value has not been saved."),
      confirm: "Discard",
      isDestructive: true,
      action: async () => dialog.close(),
    });
  };
  dialog.oncancel = ask;
  // A browser lets a page prevent `cancel` only once in a row.
  dialog.addEventListener("keydown", (event) => {
    if (event.key === "Escape" && !event.isComposing) ask(event);
  });
}

/** @param {HTMLDialogElement} dialog @param {Step} step @param {AbortSignal} signal */
function show(dialog, step, signal) {
  const { title, body, confirm, action, back } = step;
  const problem = h("div", "problem");
  const submit = h("button", { class: step.isDestructive ? "danger solid" : "solid" }, confirm);
  const cancel = button(action ? "Cancel" : "Close", "", () => dialog.close());
  const goBack = back && button("Back", "", () => show(dialog, back(), signal), { class: "left" });
  const footer = h("footer", "", goBack, cancel, action && submit);
  const form = h("form", "", h("h2", "", title), h("div", "body", body), problem, footer);
  form.onsubmit = async (event) => {
    event.preventDefault();
    if (submit.disabled) return;
    submit.disabled = true;
    try {
      const result = await action?.(signal);
      if (typeof result === "object") return show(dialog, result, signal);
      dialog.close();
      if (result) toast(result);
    } catch (error) {
      update(problem, errorNotice(error));
      submit.disabled = false;
      // Leaving the step does not stop a write, so its outcome must still be shown.
      if (!form.isConnected && error !== signal.reason)
        openDialog({ title, body: errorNotice(error) });
    }
  };
  form.onkeydown = (event) => {
    if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    if (!event.repeat) form.requestSubmit();
  };
  dialog.className = step.isWide ? "wide" : "";
  dialog.ariaLabel = title;
  dialog.replaceChildren(form);
  const input = form.querySelector("input, textarea, select");
  (input instanceof HTMLElement ? input : action && !step.isDestructive ? submit : cancel).focus();
}

/** @param {string} text */
function toast(text) {
  const element = h("div", { class: "toast", role: "status" }, text);
  document.querySelector(".toast")?.remove();
  document.body.append(element);
  setTimeout(() => element.remove(), 3000);
}
