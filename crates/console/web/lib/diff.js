// Compares two lists of lines.

/** @typedef {{ sign: " " | "-" | "+", line: string }} Change */

/** The largest table of common subsequences. Beyond it, all lines in between count as changed. */
const CELLS_MAX = 4_000_000;

/**
 * Returns all lines of both lists in order, each as kept, removed or added.
 * @param {string[]} old @param {string[]} next
 */
export function diffLines(old, next) {
  const shorter = Math.min(old.length, next.length);
  let [head, tail] = [0, 0];
  while (head < shorter && old[head] === next[head]) head++;
  while (head + tail < shorter && old.at(-1 - tail) === next.at(-1 - tail)) tail++;
  return [
    ...changes(" ", old.slice(0, head)),
    ...diffMiddle(old.slice(head, old.length - tail), next.slice(head, next.length - tail)),
    ...changes(" ", old.slice(old.length - tail)),
  ];
}

/** @param {Change["sign"]} sign @param {string[]} lines @returns {Change[]} */
const changes = (sign, lines) => lines.map((line) => ({ sign, line }));

/** @param {string[]} old @param {string[]} next */
function diffMiddle(old, next) {
  /** @type {Change[]} */
  const result = [];
  let [i, j] = [0, 0];
  if (old.length * next.length <= CELLS_MAX) {
    const common = commonLengths(old, next);
    while (i < old.length && j < next.length) {
      if (old[i] === next[j]) {
        result.push({ sign: " ", line: old[i++] });
        j++;
      } else if (common[i + 1][j] >= common[i][j + 1]) result.push({ sign: "-", line: old[i++] });
      else result.push({ sign: "+", line: next[j++] });
    }
  }
  return [...result, ...changes("-", old.slice(i)), ...changes("+", next.slice(j))];
}

/**
 * Returns the length of the longest common subsequence of each two suffixes.
 * @param {string[]} old @param {string[]} next
 */
function commonLengths(old, next) {
  const table = Array.from({ length: old.length + 1 }, () => new Uint16Array(next.length + 1));
  for (let i = old.length - 1; i >= 0; i--) {
    for (let j = next.length - 1; j >= 0; j--) {
      table[i][j] =
        old[i] === next[j] ? table[i + 1][j + 1] + 1 : Math.max(table[i + 1][j], table[i][j + 1]);
    }
  }
  return table;
}
