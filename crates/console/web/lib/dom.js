// Builds and updates elements. Strings only become text nodes, so data is never parsed as HTML.

/** @typedef {Node | string | number | false | null | undefined} Leaf */
/** @typedef {Leaf | readonly unknown[]} Child a leaf, or nested lists of leaves */

/**
 * Attributes; `style` as an object, because the policy forbids that attribute; and handlers.
 * @typedef {Record<string, unknown> & Partial<Pick<HTMLElement, (typeof HANDLERS)[number]>>} Props
 */

const HANDLERS = /** @type {const} */ ([
  "onclick",
  "onchange",
  "oninput",
  "onsubmit",
  "onkeydown",
  "onscroll",
  "onpointermove",
  "onpointerleave",
]);

/**
 * Creates an HTML element.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag @param {Props | string} [props] a string is the class @param {Child[]} children
 */
export const h = (tag, props, ...children) => fill(document.createElement(tag), props, children);

/** Creates an SVG element. @param {string} tag @param {Props} props @param {Child[]} children */
export const svg = (tag, props, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), props, children);

/**
 * Gives `parent` these children, but keeps the existing nodes where it can, so that a live view
 * retains focus, selection and scroll position. An element is reused if its tag and `data-id` are
 * equal. Code must therefore keep no reference to the children; forms belong outside live views.
 * @param {Element} parent @param {Child[]} children
 */
export function update(parent, ...children) {
  patchChildren(parent, toNodes(children));
}

/**
 * @template {HTMLElement | SVGElement} E @param {E} element
 * @param {Props | string | undefined} props @param {Child[]} children
 */
function fill(element, props, children) {
  const entries = Object.entries(typeof props === "string" ? { class: props } : (props ?? {}));
  for (const [name, value] of entries) {
    if (name === "style") Object.assign(element.style, value);
    else if (name.startsWith("on")) Object.assign(element, { [name]: value });
    else if (name === "class" && value === "") continue;
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value !== undefined) element.setAttribute(name, String(value));
  }
  for (const node of toNodes(children)) element.append(node);
  return element;
}

/** @param {readonly unknown[]} children @returns {Node[]} */
function toNodes(children) {
  return children
    .flat(Infinity)
    .filter((child) => child || child === 0)
    .map((child) => (child instanceof Node ? child : new Text(String(child))));
}

/** @param {Element} parent @param {Node[]} nodes */
function patchChildren(parent, nodes) {
  /** @param {Node} node */
  const identity = (node) => node.nodeName + (isElement(node) ? (node.dataset.id ?? "") : "");
  const existing = Map.groupBy(parent.childNodes, identity);
  const wanted = nodes.map((node) => {
    const old = existing.get(identity(node))?.shift();
    if (old) patch(old, node);
    return old ?? node;
  });
  for (const unused of [...existing.values()].flat()) unused.remove();
  /** @type {Node | null} */
  let next = parent.firstChild;
  for (const node of wanted) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @param {Node} old @param {Node} node */
function patch(old, node) {
  if (!isElement(old) || !isElement(node)) {
    if (old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (!node.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of node.attributes) {
    if (old.getAttribute(name) === value) continue;
    if (name === "style") old.style.cssText = value;
    else old.setAttribute(name, value);
  }
  for (const name of HANDLERS) Object.assign(old, { [name]: node[name] });
  patchChildren(old, [...node.childNodes]);
}

/** @param {Node} node @returns {node is HTMLElement | SVGElement} */
function isElement(node) {
  return node instanceof HTMLElement || node instanceof SVGElement;
}
