// Links of the form `#/keys?key=a%2Fb`. The whole state of a view is in its link.

import { escapeKey, unescapeKey } from "../lib/bytes.js";

/** @typedef {Record<string, string | number | undefined>} Params empty ones are left out */

/**
 * Builds a page in `root`. The page ends when `signal` aborts. If it returns a function, that is
 * called now and at each change of the parameters; otherwise such a change builds the page again.
 * @typedef {(root: HTMLElement, signal: AbortSignal) => (() => void) | void} Page
 */

/** Returns the name of the page in the current link. */
export const pageName = () => /^#\/(\w+)/.exec(location.hash)?.[1] ?? "cluster";

const currentParams = () => new URLSearchParams(/\?(.*)/.exec(location.hash)?.[1]);

/** Returns a parameter of the current link; empty if it is absent. @param {string} name */
export const param = (name) => currentParams().get(name) ?? "";

/** Returns a parameter that holds a key. @param {string} name */
export const keyParam = (name) => unescapeKey(param(name));

/** Returns a parameter that holds a positive integer, or else 0. @param {string} name */
export const numberParam = (name) => (/^\d{1,15}$/.test(param(name)) ? Number(param(name)) : 0);

/** @param {string} page @param {Params} [params] */
export function link(page, params = {}) {
  const pairs = Object.entries(params).flatMap(([name, value]) =>
    value ? `${name}=${encodeURIComponent(value).replaceAll("%2F", "/")}` : [],
  );
  return `#/${page}${pairs.length ? "?" : ""}${pairs.join("&")}`;
}

/** Returns the current link with some parameters changed. @param {Params} params */
export const linkWith = (params) =>
  link(pageName(), { ...Object.fromEntries(currentParams()), ...params });

/** Returns the link to a key or a folder. @param {string} name @param {boolean} [isFolder] */
export const keyLink = (name, isFolder) =>
  link("keys", { [isFolder ? "prefix" : "key"]: escapeKey(name) });

/** Opens a link. @param {string} href @param {boolean} [replaces] adds no step for "back" */
export function navigate(href, replaces) {
  if (replaces) location.replace(href);
  else location.assign(href);
}
