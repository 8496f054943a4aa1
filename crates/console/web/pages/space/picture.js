// Sizes as a treemap. The pale bottom of a tile is its history.

import { h } from "../../lib/dom.js";
import { plural, size } from "../../lib/format.js";
import { treemap } from "../../lib/treemap.js";
import { totalBytes } from "./measure.js";

/** @import { Size } from "../../api/keys.js" */

/** Must equal the height of `.treemap`. */
const HEIGHT_PIXELS = 340;
const COLORS = 6;

/**
 * @param {Size[]} sizes @param {(entry: Size) => { href?: string, label: Node | string }} describe
 */
export function picture(sizes, describe) {
  const sorted = sizes.toSorted((a, b) => totalBytes(b) - totalBytes(a));
  const width = document.querySelector(".page")?.clientWidth || 1;
  const boxes = treemap(sorted.map(totalBytes), { x: 0, y: 0, width, height: HEIGHT_PIXELS });
  const tiles = sorted.map((entry, index) => {
    const { href, label } = describe(entry);
    const box = boxes[index];
    const style = {
      left: `${(box.x / width) * 100}%`,
      width: `${(box.width / width) * 100}%`,
      top: `${box.y}px`,
      height: `${box.height}px`,
    };
    const live = h("i", { style: { height: `${(entry.liveBytes / totalBytes(entry)) * 100}%` } });
    const name = h("strong", "", label);
    const figures = `${size(totalBytes(entry))} · ${plural(entry.keys, "key")}`;
    const color = entry.name ? `color-${index % COLORS}` : "rest";
    // The table has the same links for the keyboard.
    const props = {
      href,
      style,
      class: color,
      tabindex: -1,
      title: `${name.textContent}\n${figures}`,
    };
    return h(
      "a",
      props,
      live,
      box.width > 64 && box.height > 44 && [name, h("small", "", figures)],
    );
  });
  return h("div", { class: "treemap", role: "img", "aria-label": "Size by prefix" }, tiles);
}
