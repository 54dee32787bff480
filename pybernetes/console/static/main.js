// The frame of the page: sign-in, navigation, the namespace menu, the theme and shortcuts.

import { connect, watch } from "./connection.js";
import { find, h, render, signalSequence } from "./dom.js";
import { age } from "./format.js";
import { failure, notify, options } from "./parts.js";
import { currentRoute, namespace, url, urlWith } from "./urls.js";

/** @import { Welcome } from "./protocol.js" */
/**
 * A module that fills the page's <main>, and keeps it up to date until `signal` aborts.
 * @typedef {{ show: (main: HTMLElement, route: import("./urls.js").Route, signal: AbortSignal) => void }} View
 */

/** @type {Map<string, () => Promise<View>>} */
const VIEWS = new Map([
  ["health", () => import("./health.js")],
  ["map", () => import("./map.js")],
  ["list", () => import("./list.js")],
  ["object", () => import("./object.js")],
]);
const NAVIGATION = [
  { view: "health", label: "Health", key: "h" },
  { view: "map", label: "Map", key: "m" },
  { view: "list", label: "Resources", key: "r" },
];
const AGE_REFRESH_MS = 5000;
const THEME_KEY = "theme";

const main = find("main");
const namespaceMenu = /** @type {HTMLSelectElement} */ (find("#namespace"));
/** @type {AbortController | undefined} Set while signed in. */
let session;
/** A browser does not retry a module that failed to load, so only a reload recovers. */
let needsReload = false;
/** What the namespace menu offers. `all` is whether that includes "All namespaces". */
let namespaces = { names: /** @type {string[]} */ ([]), all: true };

function showNamespaces() {
  const names = new Set([...(namespaces.all ? [""] : []), ...namespaces.names, namespace()]);
  render(
    namespaceMenu,
    options(
      [...names].map((name) => [name, name || "All namespaces"]),
      namespace(),
    ),
  );
  namespaceMenu.value = namespace();
  namespaceMenu.hidden = currentRoute().view === "object";
}

/**
 * Loads and shows the view that the URL names.
 * @param {AbortSignal} signal
 */
async function showRoute(signal) {
  const route = currentRoute();
  const links = NAVIGATION.map(({ view, label, key }) =>
    h(
      "a",
      { href: url([view]), "aria-current": view === route.view && "page", "aria-keyshortcuts": key },
      label,
    ),
  );
  render(find("nav"), links);
  showNamespaces();
  try {
    const view = await VIEWS.get(route.view)?.();
    if (signal.aborted) return;
    main.replaceChildren();
    if (document.activeElement !== namespaceMenu) main.focus({ preventScroll: true });
    if (view) view.show(main, route, signal);
    else main.append(h("h1", {}, "There is no such page"));
  } catch (error) {
    needsReload = true;
    main.replaceChildren(h("h1", {}, "This page could not be loaded"), failure(/** @type {Error} */ (error)));
  }
  document.title = `${main.querySelector("h1")?.textContent} · Pybernetes`;
  scrollTo(0, 0);
}

/**
 * Starts the page after a sign-in. After a reconnection, the current view carries on.
 * @param {Welcome} welcome
 */
function signedIn(welcome) {
  if (needsReload) return location.reload();
  render(find("#user"), h("span", { title: welcome.server }, welcome.user));
  if (session) return;
  session = new AbortController();
  const { signal } = session;
  const nextSignal = signalSequence(signal);
  addEventListener("hashchange", () => showRoute(nextSignal()), { signal });
  showRoute(nextSignal());
  watch(
    "namespaces",
    {},
    signal,
    (data) => {
      namespaces = data;
      if (!data.all && !namespace()) location.replace(urlWith({ namespace: welcome.namespace }));
      showNamespaces();
    },
    (error) => notify(error.message),
  );
}

function signedOut() {
  session?.abort();
  session = undefined;
  namespaceMenu.hidden = true;
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  render(find("nav"));
  render(find("#user"));
  document.title = "Sign in · Pybernetes";
  main.replaceChildren(
    h(
      "div",
      { class: "empty" },
      h("h1", {}, "Sign in with a login link"),
      h("p", {}, "Run ", h("code", {}, "pybernetes console"), " and open the link that it prints."),
      h("p", {}, "Each link works once. For another, press Enter in that terminal."),
    ),
  );
}

/** Removes the one-time code from the URL and the history, and returns it. */
function takeLogin() {
  const code = /^#login=(.*)/.exec(location.hash)?.[1] ?? "";
  if (code) history.replaceState(null, "", "#/health");
  return code;
}

/** @param {KeyboardEvent} event */
function handleShortcut(event) {
  const isTyping = event.target instanceof Element && event.target.closest("input, select, textarea, dialog");
  if (!session || isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  const target = NAVIGATION.find(({ key }) => key === event.key);
  const search = /** @type {HTMLElement | null} */ (main.querySelector("input[type=search]"));
  if (target) location.hash = url([target.view]);
  else if (event.key === "/" && search) search.focus();
  else return;
  event.preventDefault();
}

/** @param {string | null} theme */
function setTheme(theme) {
  if (theme) document.documentElement.dataset.theme = theme;
}

find("#theme").onclick = () => {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const theme = (document.documentElement.dataset.theme ?? system) === "dark" ? "light" : "dark";
  localStorage.setItem(THEME_KEY, theme);
  setTheme(theme);
  dispatchEvent(new Event("resize")); // Canvases redraw.
};
namespaceMenu.onchange = () => {
  location.hash = urlWith({ namespace: namespaceMenu.value, offset: "" });
};
addEventListener("keydown", handleShortcut);
// A login link that is pasted into an open tab changes only the fragment.
addEventListener("hashchange", () => location.hash.startsWith("#login=") && location.reload());
setInterval(() => {
  if (document.hidden) return;
  for (const time of document.querySelectorAll("time")) render(time, age(time.dateTime));
}, AGE_REFRESH_MS);

setTheme(localStorage.getItem(THEME_KEY));
const problem = (/** @type {string} */ text) =>
  render(find("#connection"), text && `${text.replace(/\.$/, "")}. Reconnecting…`);
connect({ signedIn, signedOut, problem }, takeLogin());
