// Operations on lists.

/** @template T @param {T[]} items @param {(item: T) => number} measure */
export const sum = (items, measure) => items.reduce((total, item) => total + measure(item), 0);

/**
 * Maps items with at most three calls in flight. A browser has six connections to a member, and
 * the rest must stay free for the cluster's state.
 * @template T, U @param {T[]} items @param {(item: T) => Promise<U>} load
 */
export async function mapLimited(items, load) {
  /** @type {U[]} */
  const results = [];
  const queue = items.entries();
  const work = async () => {
    for (const [index, item] of queue) results[index] = await load(item);
  };
  await Promise.all([work(), work(), work()]);
  return results;
}
