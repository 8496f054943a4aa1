// Line icons on a grid of 16 by 16.

import { svg } from "../lib/dom.js";

const CIRCLE = "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8z";

const PATHS = {
  cluster: "M2 2.5h12v4.5H2zM2 9h12v4.5H2zM4.5 4.75h.1M4.5 11.25h.1",
  keys: "M5.2 7.8a3 3 0 1 0 0 6 3 3 0 0 0 0-6zM7.4 8.6 13.5 2.5M11.5 4.5l2 2",
  space: "M2 2.5h12v11H2zM8.5 2.5v11M8.5 8.5H14",
  load: "M1.5 8.5h3L6.5 3l3 10 2-4.5h3",
  leases: "M8 4a5 5 0 1 0 0 10A5 5 0 0 0 8 4zM8 6.5V9M6.5 1.5h3",
  users: "M8 2a2.8 2.8 0 1 0 0 5.6A2.8 2.8 0 0 0 8 2zM2.5 14c.4-5.3 10.6-5.3 11 0",
  folder: "M1.8 3.5h4.4l1.5 1.7h6.5v7.6H1.8z",
  file: "M3.5 2h6l3 3v9h-9zM9.3 2v3.2h3.2",
  chevron: "m6 4 4 4-4 4",
  search: "M7 2.3a4.7 4.7 0 1 0 0 9.4 4.7 4.7 0 0 0 0-9.4zM10.5 10.5 14 14",
  clock: `${CIRCLE}M8 4.5V8l2.3 1.5`,
  plus: "M8 3v10M3 8h10",
  edit: "m11 2.5 2.5 2.5-8 8-3.2.7L3 10.5z",
  trash: "M2.5 4.2h11M6 4V2.2h4V4M4 4.2l.6 9.6h6.8l.6-9.6",
  download: "M8 2v8M4.8 7 8 10.2 11.2 7M2.5 13.5h11",
  upload: "M8 10.2v-8M4.8 5.2 8 2l3.2 3.2M2.5 13.5h11",
  restore: "M2.5 2.5V6H6M2.8 6a5.6 5.6 0 1 1-.2 3.5",
  lock: "M3.3 7h9.4v7H3.3zM5.3 7V4.8a2.7 2.7 0 0 1 5.4 0V7",
  alert: "M8 2 14.5 13.5h-13zM8 6.5v3M8 11.5v.1",
  info: `${CIRCLE}M8 7.5V11M8 5v.1`,
  theme: `${CIRCLE}M8 1.8v12.4M10.2 2.5v11M12.3 4v8`,
  keyboard: "M1.5 4h13v8h-13zM4 6.7h.1M6.7 6.7h.1M9.3 6.7h.1M12 6.7h.1M5 9.5h6",
  logout: "M6.5 2.5h-4v11h4M6.5 8H14M11 5l3 3-3 3",
  close: "m4 4 8 8M12 4l-8 8",
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export function icon(name) {
  const props = { class: `icon icon-${name}`, viewBox: "0 0 16 16", "aria-hidden": "true" };
  return svg("svg", props, svg("path", { d: PATHS[name] }));
}
