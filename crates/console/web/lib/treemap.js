// Lays out a squarified treemap (Bruls, Huizing and van Wijk, 2000).

import { sum } from "./lists.js";

/** @typedef {{ x: number, y: number, width: number, height: number }} Box */

/**
 * Divides a box into nearly square boxes, whose areas are in proportion to the weights.
 * @param {number[]} weights positive and descending @param {Box} box @returns {Box[]}
 */
export function treemap(weights, box) {
  if (weights.length === 0) return [];
  const isWide = box.width >= box.height;
  const [long, side] = isWide ? [box.width, box.height] : [box.height, box.width];
  const total = sum(weights, Number);
  /**
   * Returns the thickness of a row with the first `count` weights, and its worst aspect ratio.
   * @param {number} count
   */
  const measure = (count) => {
    const row = weights.slice(0, count);
    const weight = sum(row, Number);
    const thickness = (long * weight) / total;
    const lengths = row.map((part) => (side * part) / weight);
    const ratio = Math.max(lengths[0] / thickness, thickness / lengths[count - 1]);
    return { thickness, lengths, ratio };
  };
  let count = 1;
  while (count < weights.length && measure(count + 1).ratio <= measure(count).ratio) count++;
  const { thickness, lengths } = measure(count);
  const row = lengths.map((length, index) => {
    const offset = sum(lengths.slice(0, index), Number);
    return isWide
      ? { x: box.x, y: box.y + offset, width: thickness, height: length }
      : { x: box.x + offset, y: box.y, width: length, height: thickness };
  });
  const rest = isWide
    ? { ...box, x: box.x + thickness, width: long - thickness }
    : { ...box, y: box.y + thickness, height: long - thickness };
  return [...row, ...treemap(weights.slice(count), rest)];
}
