// The page's URLs. They are fragments, such as #/list/pods?namespace=shop, and hold all view state.

/** @import { Ref } from "./protocol.js" */
/** @typedef {{ view: string, path: string[], query: URLSearchParams }} Route */

/** Stands for the namespace of a cluster-scoped object. */
const CLUSTER_SCOPED = "-";

/** @param {string} segment */
function decode(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment; // Not percent-encoded, so meant literally.
  }
}

/** @returns {Route} */
export function currentRoute() {
  const [path, ...query] = location.hash.replace(/^#\/?/, "").split("?");
  const [view, ...rest] = path.split("/").map(decode);
  return { view: view || "health", path: rest, query: new URLSearchParams(query.join("?")) };
}

/**
 * @param {string[]} path
 * @param {Record<string, string>} query
 */
function format(path, query) {
  const text = String(new URLSearchParams(Object.entries(query).filter(([, value]) => value)));
  return `#/${path.map(encodeURIComponent).join("/")}${text && `?${text}`}`;
}

/** The selected namespace; empty for all. */
export function namespace() {
  return currentRoute().query.get("namespace") ?? "";
}

/**
 * Returns the URL of a view. It keeps the selected namespace.
 * @param {string[]} path
 * @param {Record<string, string>} query
 */
export function url(path, query = {}) {
  return format(path, { namespace: namespace(), ...query });
}

/**
 * Returns the current URL with some query parameters changed; empty values remove them.
 * @param {Record<string, string>} changes
 */
export function urlWith(changes) {
  const { view, path, query } = currentRoute();
  return format([view, ...path], { ...Object.fromEntries(query), ...changes });
}

/**
 * Records state in the URL's query, without showing the view anew or adding to the history.
 * @param {Record<string, string>} changes
 */
export function rememberInUrl(changes) {
  history.replaceState(null, "", urlWith(changes));
}

/**
 * @param {Ref} ref
 * @param {Record<string, string>} query
 */
export function objectUrl(ref, query = {}) {
  return url(["object", ref.resource, ref.namespace || CLUSTER_SCOPED, ref.name], query);
}

/**
 * The inverse of `objectUrl`.
 * @param {Route} route
 * @returns {Ref}
 */
export function objectOf({ path: [resource = "", scope = "", name = ""] }) {
  return { resource, namespace: scope === CLUSTER_SCOPED ? "" : scope, name };
}
