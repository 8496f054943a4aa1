// Keeps a view of the store current.
//
// A watch would send the browser every written value, and hold one of its six connections. Reading
// again when the revision has moved costs only as much as is shown, whatever the write rate.

import { poll } from "../lib/poll.js";
import { current } from "./state.js";

const INTERVAL_MILLISECONDS = 400;
/** Keeps a slow read from taking more than a fifth of the time. */
const SLOWDOWN = 4;

/**
 * Runs `load` now, after each new revision, and again if it fails.
 * @param {AbortSignal} signal
 * @param {number} revision a past revision, which is loaded only once; or 0
 * @param {() => Promise<void>} load
 * @param {(error: unknown) => void} render runs after `load`, and when the page's link changes
 * @returns {() => Promise<void>} loads again at once
 */
export function followStore(signal, revision, load, render) {
  let loaded = -1;
  /** @type {unknown} */
  let error;
  const reload = async () => {
    const wanted = revision || current().revision;
    error = await load().catch((failure) => failure);
    loaded = error ? -1 : wanted;
    if (!signal.aborted) render(error);
  };
  const step = () => (revision || current().revision) === loaded || reload();
  poll(signal, INTERVAL_MILLISECONDS, step, SLOWDOWN);
  addEventListener("hashchange", () => loaded >= 0 && render(error), { signal });
  return reload;
}
