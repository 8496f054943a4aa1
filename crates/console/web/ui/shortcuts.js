// Keyboard shortcuts. A control gets one through its attribute `aria-keyshortcuts`.

import { h } from "../lib/dom.js";
import { openDialog } from "./dialog.js";
import { facts } from "./widgets.js";

const HELP = [
  ["1 … 6", "Open a page"],
  ["/", "Search keys"],
  ["↑ ↓ ← → Enter", "Move in the tree, and open a key"],
  ["n", "Create a key"],
  ["e", "Edit the open key"],
  ["h", "Show its history"],
  ["t", "Go to an earlier time"],
  ["Ctrl+Enter", "Confirm a dialog"],
  ["Esc", "Close a dialog"],
];

/** Returns the attribute that gives a control a shortcut. @param {string} key */
export const shortcut = (key) => ({ "aria-keyshortcuts": key });

export function showShortcuts() {
  const rows = HELP.map(([keys, text]) => {
    return /** @type {[string, Node]} */ ([text, h("kbd", "", keys)]);
  });
  openDialog({ title: "Keyboard shortcuts", body: h("div", "shortcuts", facts(...rows)) });
}

/** @param {() => void} openSearch handles "/" on a page without a search field */
export function listenForShortcuts(openSearch) {
  document.addEventListener("keydown", (event) => {
    const isBusy = document.querySelector("dialog, :is(input, textarea, select):focus");
    if (isBusy || event.ctrlKey || event.metaKey || event.altKey) return;
    const control = document.querySelector(`[aria-keyshortcuts="${CSS.escape(event.key)}"]`);
    if (control instanceof HTMLInputElement) control.focus();
    else if (control instanceof HTMLElement) control.click();
    else if (event.key === "/") openSearch();
    else return;
    event.preventDefault();
  });
}
