// The parts that all pages are made of.

import { h } from "../lib/dom.js";
import { capitalize, integer } from "../lib/format.js";
import { icon } from "./icons.js";
import { nameText } from "./text.js";

/** @import { Child, Props } from "../lib/dom.js" */
/** @import { IconName } from "./icons.js" */
/** @typedef {"" | "good" | "warn" | "bad" | "accent"} Tone */

/** @param {Child} title @param {Child[]} tools */
export const pageHeader = (title, ...tools) =>
  h("header", "page-header", h("h1", "", title), h("div", "tools", tools));

/** @param {Child} title @param {Child} tools @param {Child[]} content */
export const card = (title, tools, ...content) =>
  h("section", "card", h("header", "", h("h2", "", title), h("div", "tools", tools)), content);

/**
 * @param {string} label @param {IconName | ""} iconName @param {() => unknown} onclick
 * @param {Props} [props]
 */
export const button = (label, iconName, onclick, props) =>
  h("button", { type: "button", onclick, ...props }, iconName && icon(iconName), label);

/**
 * A button that shows only its icon.
 * @param {string} label @param {IconName} iconName @param {() => unknown} onclick
 * @param {Props} [props]
 */
export const iconButton = (label, iconName, onclick, props) =>
  button("", iconName, onclick, { class: "plain", title: label, "aria-label": label, ...props });

/** @param {Tone} tone @param {Child[]} content */
export const badge = (tone, ...content) => h("span", `badge ${tone}`, content);

/** @param {Child[]} content */
export const muted = (...content) => h("span", "muted", content);

/** A message in a coloured box. @param {Tone} tone @param {Child} text @param {Child[]} tools */
export function notice(tone, text, ...tools) {
  const isProblem = tone === "bad" || tone === "warn";
  const props = { class: `notice ${tone}`, role: isProblem ? "alert" : "status" };
  return h("div", props, icon(isProblem ? "alert" : "info"), h("p", "", text), tools);
}

/** A notice with a bold title. @param {Tone} tone @param {string} title @param {string} text */
export const problem = (tone, title, text) =>
  notice(tone, [h("strong", "", nameText(title)), " ", nameText(capitalize(text))]);

/**
 * Shows an error, if there is one.
 * @param {unknown} error @param {string} [action] the thing that failed
 */
export function errorNotice(error, action) {
  if (!error) return undefined;
  const message = error instanceof Error ? error.message : String(error);
  return notice("bad", nameText(action ? `Cannot ${action}: ${message}` : capitalize(message)));
}

/**
 * Fills a view that has nothing to show.
 * @param {IconName} iconName @param {Child} title @param {Child[]} hint
 */
export const emptyState = (iconName, title, ...hint) =>
  h("div", "empty", icon(iconName), h("strong", "", title), h("p", "", hint));

export const loadingState = (text = "Loading…") =>
  h("div", { class: "empty", role: "status" }, h("span", "spinner"), h("p", "", text));

/**
 * A large figure with its name.
 * @param {string} label @param {Child} value @param {Child} [detail] @param {Tone} [tone]
 */
export const stat = (label, value, detail, tone = "") =>
  h("div", `stat ${tone}`, h("span", "", label), h("strong", "", value), h("small", "", detail));

/**
 * A bar with parts, each with its class and its share from 0 to 1.
 * @param {[string, number][]} parts
 */
export function meter(...parts) {
  const width = (/** @type {number} */ share) => `${Math.min(Math.max(share, 0), 1) * 100}%`;
  const fills = parts.map(([name, share]) =>
    h("i", { class: name, style: { width: width(share) } }),
  );
  return h("span", "meter", fills);
}

/**
 * An entry of a legend.
 * @param {string} color a class that sets `--color` @param {Child[]} label
 */
export const legendItem = (color, ...label) => h("span", "legend", h("i", color), label);

/**
 * A row of choices, of which one is on.
 * @template {string | number} T @param {string} label @param {[T, string][]} choices
 * @param {T} chosen @param {(choice: T) => void} choose
 */
export function segmented(label, choices, chosen, choose) {
  const buttons = choices.map(([choice, text]) =>
    button(text, "", () => choose(choice), { "aria-pressed": String(choice === chosen) }),
  );
  return h("div", { class: "segmented", role: "group", "aria-label": label }, buttons);
}

/**
 * An input with its label.
 * @param {string} label @param {HTMLElement} input @param {Child} [hint]
 */
export const field = (label, input, hint) =>
  h("div", "field", h("label", "", h("span", "", label), input), hint && h("small", "", hint));

/** A required input for names and keys. @param {Props} [props] */
export const textInput = (props) =>
  h("input", { required: true, spellcheck: "false", autocomplete: "off", ...props });

/** Names and values side by side. @param {([string, Child] | false)[]} pairs */
export const facts = (...pairs) =>
  h(
    "dl",
    "facts",
    pairs.map((pair) => pair && h("div", "", h("dt", "", pair[0]), h("dd", "", pair[1]))),
  );

/**
 * A table. A column has a heading, a cell for each row, and classes: `number` aligns it to the
 * right, `wide` gives it the spare width, and `optional` hides it on a narrow screen.
 * @template T
 * @param {T[]} rows @param {(row: T) => string} id
 * @param {[string, (row: T) => Child, string?][]} columns
 */
export function table(rows, id, columns) {
  const headings = columns.map(([heading, , kind]) => h("th", kind, heading));
  const body = rows.map((row) =>
    h(
      "tr",
      { "data-id": id(row) },
      columns.map(([, cell, kind]) => h("td", kind, cell(row))),
    ),
  );
  const element = h("table", "", h("thead", "", h("tr", "", headings)), h("tbody", "", body));
  return h("div", "table", element);
}

/** Divides a long list into pages. */
export class Pager {
  #first = 0;

  /** @param {number} size @param {() => void} onTurn */
  constructor(size, onTurn) {
    this.size = size;
    this.onTurn = onTurn;
  }

  /** Returns the items of the current page. @template T @param {T[]} items */
  slice(items) {
    if (this.#first >= items.length) this.#first = 0;
    return items.slice(this.#first, this.#first + this.size);
  }

  /** Returns the buttons, if there are several pages. @param {number} total */
  controls(total) {
    const end = Math.min(this.#first + this.size, total);
    /** @param {number} pages */
    const turn = (pages) => () => {
      this.#first += pages * this.size;
      this.onTurn();
    };
    return (
      total > this.size && [
        muted(`${integer(this.#first + 1)}–${integer(end)} of ${integer(total)}`),
        button("Previous", "", turn(-1), { class: "small", disabled: this.#first === 0 }),
        button("Next", "", turn(1), { class: "small", disabled: end === total }),
      ]
    );
  }
}
