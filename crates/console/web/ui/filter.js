// A field that filters a list. The link holds its text as the parameter `q`.

import { linkWith, navigate, param } from "./router.js";
import { textInput } from "./widgets.js";

/** @param {string} placeholder @param {AbortSignal} signal */
export function filterInput(placeholder, signal) {
  const input = textInput({
    type: "search",
    required: false,
    value: param("q"),
    placeholder,
    "aria-label": "Filter",
  });
  input.oninput = () => navigate(linkWith({ q: input.value }), true);
  const follow = () => {
    if (document.activeElement !== input) input.value = param("q");
  };
  addEventListener("hashchange", follow, { signal });
  return input;
}
