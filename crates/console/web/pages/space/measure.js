// Adds up the pages of `Usage`, in bounded memory.

import { usage } from "../../api/keys.js";
import { readablePrefixes } from "../../cluster/access.js";
import { sum } from "../../lib/lists.js";

/** @import { Size } from "../../api/keys.js" */
/** @import { Bytes } from "../../lib/bytes.js" */

/** Smaller entries are added up in one without a name. */
const ENTRIES_MAX = 60;

/** A folder that hides the rest is replaced by its entries, if it has at most this many. */
const UNFOLDED_ENTRIES_MAX = 20;
const UNFOLDED_LEVELS_MAX = 3;

/** @param {Size} size */
export const totalBytes = (size) => size.liveBytes + size.historyBytes;

/**
 * Yields the sizes so far, largest first and the nameless rest last. A folder with more than half
 * of the bytes, such as `/` or `/registry/`, is unfolded, because one tile says nothing.
 * @param {Bytes} prefix @param {AbortSignal} signal
 */
export async function* measure(prefix, signal) {
  /** @type {Size[]} */
  let sizes = [];
  for await (sizes of measureLevel(prefix, signal)) yield sizes;
  for (let level = 0; level < UNFOLDED_LEVELS_MAX; level++) {
    const [largest, ...rest] = sizes;
    if (!largest?.isFolder || totalBytes(largest) <= sum(rest, totalBytes)) return;
    for await (sizes of measureLevel(largest.name, signal)) {
      if (sizes.length > UNFOLDED_ENTRIES_MAX) return;
    }
    sizes = [...sizes, ...rest].sort(largestFirst);
    yield sizes;
  }
}

/** @param {Size} a @param {Size} b */
const largestFirst = (a, b) => Number(!a.name) - Number(!b.name) || totalBytes(b) - totalBytes(a);

/**
 * Yields the sizes of one level after each page. For a user who may read only parts of `prefix`,
 * each part is one entry.
 * @param {Bytes} prefix @param {AbortSignal} signal
 */
async function* measureLevel(prefix, signal) {
  /** @type {Map<Bytes, Size>} */
  const sizes = new Map();
  for (const part of readablePrefixes(prefix)) {
    let start = "";
    do {
      const { entries, others, next } = await usage(part, start, signal);
      for (const entry of [...entries, others]) {
        add(sizes, part === prefix ? entry : { ...entry, name: part, isFolder: true });
      }
      start = next;
      yield trim(sizes, next);
    } while (start);
  }
}

/** @param {Map<Bytes, Size>} sizes @param {Size} entry */
function add(sizes, entry) {
  const old = sizes.get(entry.name);
  if (!old && totalBytes(entry) > 0) sizes.set(entry.name, { ...entry });
  if (!old) return;
  old.keys += entry.keys;
  old.liveBytes += entry.liveBytes;
  old.historyBytes += entry.historyBytes;
}

/**
 * Merges the small entries, except a folder that continues at `next`.
 * @param {Map<Bytes, Size>} sizes @param {Bytes} next
 */
function trim(sizes, next) {
  const sorted = () => [...sizes.values()].sort(largestFirst);
  for (const entry of sorted().slice(ENTRIES_MAX)) {
    if (next.startsWith(entry.name)) continue;
    sizes.delete(entry.name);
    add(sizes, { ...entry, name: "", isFolder: false });
  }
  return sorted();
}
