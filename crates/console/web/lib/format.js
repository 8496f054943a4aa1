// Numbers, sizes and times as text.

const grouped = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const threeDigits = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });
const compact = new Intl.NumberFormat("en-US", {
  notation: "compact",
  maximumSignificantDigits: 3,
});

/** @param {number} number */
export const integer = (number) => grouped.format(number);

/** Returns at most three digits, such as `12.5K`. @param {number} number */
export const short = (number) => compact.format(Math.round(number * 10) / 10);

/** Returns, for example, `1 key` or `1,200 keys`. @param {number} number @param {string} noun */
export const plural = (number, noun, nouns = `${noun}s`) =>
  `${integer(number)} ${number === 1 ? noun : nouns}`;

/** @param {number} share from 0 to 1 */
export const percent = (share) => (share > 0 && share < 0.01 ? "<1%" : `${integer(share * 100)}%`);

/** @param {number} bytes */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  const number = bytes / 1024 ** power;
  return `${(power && number < 100 ? threeDigits : grouped).format(number)} ${units[power]}`;
}

/** Formats a short duration. @param {number} seconds */
export function latency(seconds) {
  if (seconds >= 1) return `${threeDigits.format(seconds)} s`;
  if (seconds >= 1e-3 || seconds === 0) return `${threeDigits.format(seconds * 1e3)} ms`;
  return `${threeDigits.format(seconds * 1e6)} µs`;
}

/** Formats a long duration with its two largest units. @param {number} duration in seconds */
export function span(duration) {
  const seconds = Math.max(0, Math.round(duration));
  const [minutes, hours, days] = [60, 3600, 86400].map((unit) => Math.floor(seconds / unit));
  if (days >= 10) return plural(days, "day");
  if (days) return `${days} d ${hours % 24} h`;
  if (hours) return `${hours} h ${minutes % 60} min`;
  return minutes ? `${minutes} min ${seconds % 60} s` : `${seconds} s`;
}

/** Returns the local time as `2026-12-27 14:05:09`. @param {number} milliseconds Unix time */
export function dateTime(milliseconds) {
  const offset = new Date(milliseconds).getTimezoneOffset() * 60_000;
  return new Date(milliseconds - offset).toISOString().slice(0, 19).replace("T", " ");
}

/** Like `dateTime`, without the date if that is today. @param {number} milliseconds */
export function clock(milliseconds) {
  return dateTime(milliseconds).replace(dateTime(Date.now()).slice(0, 11), "");
}

/** Formats the id of a member or a lease as the command line does. @param {string} decimal */
export const hexId = (decimal) => BigInt(decimal).toString(16);

/** @param {string} text */
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);
