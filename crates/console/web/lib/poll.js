// Repeats requests while someone can see their results.

let isSuspended = false;

/** Stops or resumes all polls, for the time of a login. @param {boolean} value */
export function suspendPolls(value) {
  isSuspended = value;
}

/**
 * Runs `step` until `signal` aborts, except in a hidden tab. `step` handles its own errors.
 * @param {AbortSignal | undefined} signal
 * @param {number} milliseconds the pause between two steps
 * @param {() => unknown} step
 * @param {number} [slowdown] lengthens the pause to this multiple of the step's duration
 */
export async function poll(signal, milliseconds, step, slowdown = 0) {
  while (!signal?.aborted) {
    const start = performance.now();
    const isWanted = !document.hidden && !isSuspended;
    if (isWanted) await step();
    const pause = Math.max(milliseconds, (performance.now() - start) * slowdown);
    await new Promise((resolve) => setTimeout(resolve, isWanted ? pause : 100));
  }
}

/**
 * Returns a function that aborts the signal that it returned last, and returns a new one.
 * @param {AbortSignal} parent aborts them all
 */
export function superseding(parent) {
  let controller = new AbortController();
  parent.addEventListener("abort", () => controller.abort());
  return () => {
    controller.abort();
    controller = new AbortController();
    return parent.aborted ? parent : controller.signal;
  };
}
