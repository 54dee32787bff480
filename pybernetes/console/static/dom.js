// Builds and updates DOM trees. Strings only ever become text nodes and attribute values.

/** @typedef {Node | string | number | false | null | undefined} Leaf */
/** @typedef {Leaf | Leaf[] | (Leaf | Leaf[])[]} Child */
/** @typedef {Record<string, string | number | boolean | undefined | ((event: any) => unknown)>} Attributes */

/** Invisible characters that reorder the text after them. */
const BIDI_CONTROL = /[\u202a-\u202e\u2066-\u2069]/g;

/** @param {string} text */
function revealBidiControls(text) {
  return text.replace(BIDI_CONTROL, (control) => `<U+${control.charCodeAt(0).toString(16).toUpperCase()}>`);
}

/**
 * Gives an element its attributes and children, and returns it. Falsy children other than 0 are
 * skipped, so that callers can write `condition && child`.
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Object.assign(element, { [name]: value });
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value !== undefined) element.setAttribute(name, String(value));
  }
  const isEditable = element instanceof HTMLTextAreaElement;
  for (const child of children.flat(2)) {
    if (child instanceof Node) element.append(child);
    else if (child || child === 0)
      element.append(isEditable ? String(child) : revealBidiControls(String(child)));
  }
  return element;
}

/**
 * Creates an HTML element. Attributes that are functions, such as `onclick`, become handlers.
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export function h(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * Creates an SVG element.
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * Changes the children of `parent` to match `children`. Existing elements are kept, matched by
 * `data-key` or else by order, so that focus, selection and scroll positions survive an update.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, ...children) {
  patchChildren(parent, h("div", {}, ...children));
}

/** @param {Node} node */
function keyOf(node) {
  return `${node.nodeName} ${node instanceof Element ? node.getAttribute("data-key") : ""}`;
}

/**
 * Makes the children of `parent` match those of `wanted`, reusing nodes that have the same key.
 * @param {Element} parent
 * @param {Element} wanted
 */
function patchChildren(parent, wanted) {
  const unused = Map.groupBy(parent.childNodes, keyOf);
  const nodes = [...wanted.childNodes].map((wantedNode) => {
    const existing = unused.get(keyOf(wantedNode))?.shift();
    return patch(existing, wantedNode);
  });
  for (const node of [...unused.values()].flat()) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/**
 * Updates `node` to match `wanted`, and returns it. Without a `node`, returns `wanted` itself.
 * @param {Node | undefined} node
 * @param {Node} wanted
 */
function patch(node, wanted) {
  if (node instanceof Element && wanted instanceof Element) {
    for (const name of node.getAttributeNames()) {
      // It is the user who opens a <details>.
      if (!wanted.hasAttribute(name) && name !== "open") node.removeAttribute(name);
    }
    for (const { name, value } of wanted.attributes) {
      if (node.getAttribute(name) !== value) node.setAttribute(name, value);
    }
    if (node instanceof HTMLElement && wanted instanceof HTMLElement) node.onclick = wanted.onclick;
    patchChildren(node, wanted);
  } else if (node && node.nodeValue !== wanted.nodeValue) {
    node.nodeValue = wanted.nodeValue;
  }
  return node ?? wanted;
}

/**
 * Returns an element of index.html.
 * @param {string} selector
 */
export function find(selector) {
  return /** @type {HTMLElement} */ (document.querySelector(selector));
}

/**
 * Returns a source of signals. Each new signal aborts the previous one; `parent` aborts all.
 * @param {AbortSignal} parent
 */
export function signalSequence(parent) {
  let current = new AbortController();
  return () => {
    current.abort();
    current = new AbortController();
    return AbortSignal.any([parent, current.signal]);
  };
}
