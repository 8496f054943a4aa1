// A line chart over time, whose legend shows the newest values or those under the pointer.

import { h, svg, update } from "../lib/dom.js";
import { clock } from "../lib/format.js";
import { nameText } from "./text.js";
import { legendItem, muted } from "./widgets.js";

/** @typedef {{ name: string, color: string, values: (number | undefined)[] }} Series */

/**
 * @typedef {object} ChartData
 * @property {number[]} times the Unix time of each value, in milliseconds
 * @property {Series[]} series
 * @property {(value: number) => string} format
 * @property {boolean} [isBytes] the axis ends at a power of two
 * @property {{ name: string, value: number }} [limit] drawn once the values come near it
 */

/** Samples that are further apart are not connected. */
const GAP_MILLISECONDS = 5000;

export class Chart {
  element = h("section", "card chart");
  /** The position of the pointer, from 0 to 1. @type {number | undefined} */
  #pointer;

  /** @param {string} title @param {() => ChartData} data */
  constructor(title, data) {
    this.title = title;
    this.data = data;
  }

  render() {
    const { times, series, format, limit, isBytes } = this.data();
    const end = times.at(-1) ?? 0;
    const minutes = Math.max(1, Math.min(5, Math.ceil((end - (times[0] ?? 0)) / 60_000)));
    const xs = times.map((time) => 100 - (time - end) / (minutes * -600));
    const largest = Math.max(0, ...series.flatMap(({ values }) => values.map((it) => it ?? 0)));
    const isLimitNear = limit && largest > limit.value / 4;
    const top = axisEnd(isLimitNear ? Math.max(largest, limit.value) : largest, isBytes);
    const pointed = xs.findLastIndex((x) => x <= (this.#pointer ?? 1) * 100);
    const shapes = [
      [0, 50, 100].map((y) => svg("path", { class: "grid", d: `M0 ${y}H100` })),
      isLimitNear &&
        svg("path", { class: "limit", d: `M0 ${100 - (limit.value / top) * 100}H100` }),
      series.map(({ color, values }) => line(color, runs(times, xs, values, top))),
      this.#pointer !== undefined &&
        svg("path", { class: "cursor", d: `M${xs[pointed] ?? 0} 0V100` }),
    ];
    const legend = series.map(({ name, color, values }) => {
      const value = values[pointed];
      return legendItem(
        color,
        nameText(name),
        h("b", "", value === undefined ? "–" : format(value)),
      );
    });
    const moment = this.#pointer !== undefined && pointed >= 0 && clock(times[pointed]);
    const note = moment || (limit && `${limit.name} ${format(limit.value)}`);
    update(
      this.element,
      h("header", "", h("h2", "", this.title), muted(note)),
      h(
        "div",
        "y-axis",
        [top, top / 2, 0].map((value) => h("span", "", format(value))),
      ),
      this.#plot(shapes),
      h("div", "x-axis", h("span", "", `${minutes} min ago`), h("span", "", "now")),
      h("footer", "", legend),
    );
  }

  /** @param {import("../lib/dom.js").Child} shapes */
  #plot(shapes) {
    /** @param {PointerEvent} event */
    const point = (event) => {
      const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
      this.#pointer = event.type === "pointerleave" ? undefined : (event.x - box.x) / box.width;
      this.render();
    };
    const picture = { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img" };
    const events = { onpointermove: point, onpointerleave: point };
    return svg("svg", { ...picture, "aria-label": this.title, ...events }, shapes);
  }
}

/**
 * Returns a round number that is at least `value`.
 * @param {number} value @param {boolean} [isBytes]
 */
function axisEnd(value, isBytes) {
  if (value <= 0) return 2;
  if (isBytes) return 2 ** Math.ceil(Math.log2(value * 1.05));
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * ([1, 2, 3, 4, 6, 8].find((step) => step * unit >= value) ?? 10);
}

/**
 * Returns the points of a series, split at its gaps.
 * @param {number[]} times @param {number[]} xs @param {Series["values"]} values @param {number} top
 */
function runs(times, xs, values, top) {
  /** @type {string[][][]} */
  const result = [];
  values.forEach((value, index) => {
    if (value === undefined || xs[index] < 0) return;
    const isGap =
      values[index - 1] === undefined || times[index] - times[index - 1] > GAP_MILLISECONDS;
    if (isGap || result.length === 0) result.push([]);
    result.at(-1)?.push([xs[index].toFixed(2), (100 - (value / top) * 100).toFixed(2)]);
  });
  return result;
}

/** @param {string} color @param {string[][][]} parts */
function line(color, parts) {
  // `h0` gives a single point a length, so that its round cap is drawn.
  const strokes = parts.map((points) => `M${points.join("L")}h0`);
  const areas = parts.map((points, index) => `${strokes[index]}V100H${points[0][0]}z`);
  const area = svg("path", { class: "area", d: areas.join("") });
  return svg("g", { class: color }, area, svg("path", { class: "line", d: strokes.join("") }));
}
