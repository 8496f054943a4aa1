// The tree of keys. Only the rows on the screen are in the document, and only their pages refresh.

import { h, update } from "../../lib/dom.js";
import { mapLimited } from "../../lib/lists.js";
import { poll } from "../../lib/poll.js";
import { navigate } from "../../ui/router.js";
import { errorNotice } from "../../ui/widgets.js";
import { openLink } from "./links.js";
import { itemId } from "./tree-model.js";
import { isOpen, rowContent } from "./tree-row.js";

/** @import { Folder, Row } from "./tree-model.js" */

/** Must equal the height of `.tree-row`. */
const ROW_PIXELS = 28;
const SPARE_ROWS = 8;

export class TreeView {
  #problem = h("div", "problem");
  #canvas = h("div", { class: "tree-canvas", role: "none" });
  #viewport = h(
    "div",
    { class: "tree", role: "tree", tabindex: 0, "aria-label": "Keys" },
    this.#canvas,
  );
  element = h("div", "list", this.#problem, this.#viewport);
  /** @type {Row[]} */
  #rows = [];
  /** The ids of the open row, and of the one that the arrow keys move. */
  #selected = "";
  #cursor = "";

  /** @param {Folder} root @param {AbortSignal} signal */
  constructor(root, signal) {
    this.root = root;
    this.signal = signal;
    this.#viewport.onscroll = () => this.#paint();
    this.#viewport.onkeydown = (event) => this.#onKey(event);
    addEventListener("resize", () => this.#paint(), { signal });
    this.#render();
    poll(signal, 400, () => this.#load(this.#visibleRows()), 4);
  }

  /**
   * Marks an entry, opens the folders above it, and scrolls to it.
   * @param {string} name @param {boolean} isFolder
   */
  async select(name, isFolder) {
    const id = itemId({ name, isFolder });
    if (id === this.#selected) return;
    this.#selected = id;
    for (let folder = this.root; name; ) {
      const item = await folder.find(name, this.signal).catch(() => undefined);
      if (id !== this.#selected) return;
      if (item?.isFolder) folder = folder.open(item);
      if (!item?.isFolder || itemId(item) === id) break;
    }
    this.#render();
    this.#moveTo(
      this.#rows.findIndex((row) => row.id === id),
      true,
    );
  }

  /** Loads the stale pages of these rows. @param {Row[]} rows */
  async #load(rows) {
    const stale = new Map(
      rows.flatMap(({ folder, page }) => folder.stalePages(page).map((it) => [it, folder])),
    );
    if (stale.size === 0) return;
    try {
      await mapLimited([...stale], ([page, folder]) => folder.load(page, this.signal));
      update(this.#problem);
      this.#render();
    } catch (error) {
      update(this.#problem, errorNotice(error, "list the keys"));
    }
  }

  #render() {
    this.#rows = this.root.rows();
    this.#canvas.style.height = `${this.#rows.length * ROW_PIXELS}px`;
    this.#paint();
  }

  #firstVisible() {
    return Math.max(0, Math.floor(this.#viewport.scrollTop / ROW_PIXELS) - SPARE_ROWS);
  }

  #visibleRows() {
    const count = Math.ceil(this.#viewport.clientHeight / ROW_PIXELS) + 2 * SPARE_ROWS;
    return this.#rows.slice(this.#firstVisible(), this.#firstVisible() + count);
  }

  #paint() {
    const [first, rows] = [this.#firstVisible(), this.#visibleRows()];
    update(
      this.#canvas,
      rows.map((row, index) => this.#rowElement(row, first + index)),
    );
    const cursor = rows.findIndex((row) => row.id === this.#cursor);
    this.#viewport.setAttribute("aria-activedescendant", cursor < 0 ? "" : `row-${first + cursor}`);
    this.#load(rows.filter(({ page }) => !page.items && !page.loading));
  }

  /** @param {Row} row @param {number} index */
  #rowElement(row, index) {
    const props = {
      id: `row-${index}`,
      "data-id": row.id,
      class: `tree-row ${row.id === this.#cursor ? "cursor" : ""}`,
      role: "treeitem",
      "aria-level": row.depth + 1,
      "aria-selected": String(row.id === this.#selected),
      "aria-expanded": row.item?.isFolder ? String(isOpen(row)) : undefined,
      style: {
        top: `${index * ROW_PIXELS}px`,
        paddingLeft: `${4 + Math.min(row.depth, 12) * 14}px`,
      },
      onclick: () => this.#activate(row),
    };
    return h(
      "div",
      props,
      rowContent(row, () => this.#toggle(row)),
    );
  }

  /** @param {Row} row */
  async #activate(row) {
    const { id, item, folder, page } = row;
    this.#cursor = id;
    if (item?.range || (item?.isFolder && id === this.#selected)) this.#toggle(row);
    else if (item) navigate(openLink(item.name, item.isFolder));
    else {
      await folder
        .load(page, this.signal)
        .catch((error) => update(this.#problem, errorNotice(error)));
      this.#render();
    }
  }

  /** @param {Row} row */
  #toggle({ folder, item }) {
    if (item && !folder.children.delete(item.name)) folder.open(item);
    this.#render();
  }

  /**
   * Moves the cursor, and scrolls if its row is hidden.
   * @param {number} index @param {boolean} [centers]
   */
  #moveTo(index, centers) {
    if (!this.#rows[index]) return;
    this.#cursor = this.#rows[index].id;
    const { scrollTop, clientHeight } = this.#viewport;
    const top = index * ROW_PIXELS;
    const nearest = Math.min(top, Math.max(scrollTop, top + ROW_PIXELS + 8 - clientHeight));
    if (nearest !== scrollTop)
      this.#viewport.scrollTop = centers ? top - clientHeight / 2 : nearest;
    this.#paint();
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const index = this.#rows.findIndex((row) => row.id === this.#cursor);
    const row = this.#rows.at(Math.max(index, 0));
    if (!row || event.altKey || event.metaKey) return;
    const last = this.#rows.length - 1;
    const screen = Math.floor(this.#viewport.clientHeight / ROW_PIXELS);
    const parent = () =>
      this.#rows.findLastIndex((other, at) => at < index && other.depth < row.depth);
    /** @type {Record<string, () => unknown>} */
    const actions = {
      ArrowDown: () => this.#moveTo(index + 1),
      ArrowUp: () => this.#moveTo(index - 1),
      PageDown: () => this.#moveTo(Math.min(index + screen, last)),
      PageUp: () => this.#moveTo(Math.max(index - screen, 0)),
      Home: () => this.#moveTo(0),
      End: () => this.#moveTo(last),
      ArrowRight: () =>
        row.item?.isFolder && !isOpen(row) ? this.#toggle(row) : this.#moveTo(index + 1),
      ArrowLeft: () => (isOpen(row) ? this.#toggle(row) : this.#moveTo(parent())),
      Enter: () => this.#activate(row),
    };
    if (!actions[event.key]) return;
    event.preventDefault();
    actions[event.key]();
  }
}
