// Formats JSON by its tokens, because parsing would round large numbers and drop duplicate names.

/** @import { Bytes } from "./bytes.js" */

/** A string, with the colon that makes it a name; a number or literal; or punctuation. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"(?:\s*:)?|[\w.+-]+|\[\s*\]|\{\s*\}|[{}[\],]/g;

/** Deeper levels get no further indentation, which would make the output quadratic. */
const INDENT_LEVELS_MAX = 32;

/** Tells whether the bytes are a JSON object or array. @param {Bytes} bytes */
export function isJson(bytes) {
  if (!/^\s*[{[]/.test(bytes)) return false;
  try {
    JSON.parse(bytes);
    return true;
  } catch {
    return false;
  }
}

/** Returns the tokens of valid JSON, with indentation between them. @param {Bytes} json */
export function jsonTokens(json) {
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, INDENT_LEVELS_MAX))}`;
  return (json.match(TOKEN) ?? []).flatMap((token) => {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    if (/^[{[,]$/.test(token)) return [token + newline()];
    if (/^[}\]]$/.test(token)) return [newline() + token];
    return token.endsWith(":") ? [`${token.slice(0, -1).trimEnd()}: `] : [token];
  });
}
