// The logs tab: follows a container of a pod, or of a workload's pods, merged in time order.

import { watch } from "./connection.js";
import { h, render, signalSequence } from "./dom.js";
import { logStyler } from "./escapes.js";
import { options, searchBox } from "./parts.js";
import { currentRoute, rememberInUrl } from "./urls.js";

/** @import { Details, Ref } from "./protocol.js" */

const LINES_MAX = 2000;
/** Each pod takes one of the page's channels. */
const PODS_MAX = 20;
const ALL_PODS = "All pods";
/** The log follows new lines while it is scrolled to within this distance of its end. */
const END_PX = 40;
const TIMESTAMP = /^(\d{4}-\d\d-\d\dT[\d:]{8})(?:\.(\d+))?Z /;

/**
 * Returns a line's element. Its `data-time` is padded to nanoseconds, so that times compare as strings.
 * @param {string} pod
 * @param {string} label
 * @param {string} line
 * @param {string} lastTime The time of a line that has none.
 * @param {ReturnType<typeof logStyler>} styler
 */
function logLine(pod, label, line, lastTime, styler) {
  const [prefix = "", seconds, fraction = ""] = line.match(TIMESTAMP) ?? [];
  const time = seconds ? `${seconds}.${fraction.padEnd(9, "0")}` : lastTime;
  return h(
    "span",
    { "data-pod": pod, "data-time": time },
    seconds && h("small", { class: "time" }, `${time.slice(0, -6)}Z `),
    label && h("small", {}, `${label} `),
    styler(`${line.slice(prefix.length)}\n`),
  );
}

/** @param {Element} line */
function timeOf(line) {
  return line.getAttribute("data-time") ?? "";
}

/** Returns the scrolling text, with methods that add, remove and filter its lines. */
function logText() {
  const element = h("pre", {
    class: "log",
    tabindex: 0,
    role: "log",
    "aria-live": "off",
    "aria-label": "Log",
  });
  /** @type {Map<string, ReturnType<typeof logStyler>>} */
  const stylers = new Map();
  let filter = "";
  const isHidden = (/** @type {string} */ line) => !line.toLowerCase().includes(filter);
  return {
    element,
    remove(/** @type {string} */ pod) {
      stylers.delete(pod);
      for (const line of [...element.children]) if (line.getAttribute("data-pod") === pod) line.remove();
    },
    /** Merges a pod's new lines in. Its own lines keep their order, even if its clock steps back. */
    add(/** @type {string} */ pod, /** @type {string} */ label, /** @type {string[]} */ lines) {
      const isAtEnd = element.scrollHeight - element.scrollTop - element.clientHeight < END_PX;
      let before = element.lastElementChild;
      const lastTime = before ? timeOf(before) : "";
      const styler = stylers.get(pod) ?? logStyler();
      stylers.set(pod, styler);
      const added = lines.slice(-LINES_MAX).map((text) => logLine(pod, label, text, lastTime, styler));
      // Newest first: `before` moves back past the later lines of other pods.
      for (const line of added.reverse()) {
        line.hidden = isHidden(line.textContent ?? "");
        while (before && before.getAttribute("data-pod") !== pod && timeOf(before) > timeOf(line))
          before = before.previousElementSibling;
        if (before) before.after(line);
        else element.prepend(line);
      }
      for (let extra = element.childElementCount - LINES_MAX; extra > 0; extra--)
        element.firstChild?.remove();
      if (isAtEnd) element.scrollTop = element.scrollHeight;
    },
    filter(/** @type {string} */ text) {
      filter = text.toLowerCase();
      for (const line of element.children) line.toggleAttribute("hidden", isHidden(line.textContent ?? ""));
    },
  };
}

/**
 * Fills a menu, keeping the current or the URL's choice if it exists. Returns whether it changed.
 * @param {HTMLSelectElement} menu
 * @param {string[]} names
 */
function fillMenu(menu, names) {
  const before = menu.value;
  const wanted = before || (currentRoute().query.get(menu.name) ?? "");
  render(
    menu,
    options(
      names.map((name) => [name, name]),
      "",
    ),
  );
  menu.value = names.includes(wanted) ? wanted : (names[0] ?? "");
  return menu.value !== before;
}

/**
 * Returns a function that sets the pods whose logs are followed. It starts and stops their channels,
 * and restarts all of them if its other arguments have changed.
 * @param {string} namespace
 * @param {ReturnType<typeof logText>} text
 * @param {Element} status
 * @param {AbortSignal} signal
 */
function follower(namespace, text, status, signal) {
  /** @type {Map<string, { stop: AbortController, message: string }>} */
  const followed = new Map();
  let settings = "";
  /**
   * @param {string[]} pods
   * @param {{ container: string, previous: boolean, isLabelled: boolean }} choice
   */
  return (pods, { container, previous, isLabelled }) => {
    const hasSameSettings = settings === `${container} ${previous} ${isLabelled}`;
    settings = `${container} ${previous} ${isLabelled}`;
    const showStatus = () => {
      const messages = [...followed]
        .filter(([, state]) => state.message)
        .map(([name, state]) => (isLabelled ? `${name}: ${state.message}` : state.message));
      render(
        status,
        messages.join(" ") || (previous ? "The log of the previous run." : "Following the log."),
      );
    };
    for (const [name, { stop }] of followed) {
      if (hasSameSettings && pods.includes(name)) continue;
      stop.abort();
      followed.delete(name);
      text.remove(name);
      showStatus();
    }
    if (!container) return;
    for (const name of pods.filter((pod) => !followed.has(pod))) {
      const state = { stop: new AbortController(), message: "" };
      followed.set(name, state);
      const show = (/** @type {{ message: string }} */ { message }) => {
        state.message = message;
        showStatus();
      };
      const params = { namespace, name, container, previous, timestamps: true };
      const onData = (/** @type {{ lines: string[], reset: boolean, message: string }} */ data) => {
        if (data.reset) text.remove(name);
        text.add(name, isLabelled ? name : "", data.lines);
        show(data);
      };
      watch("logs", params, AbortSignal.any([signal, state.stop.signal]), onData, show);
    }
  };
}

/**
 * @param {Ref} ref
 * @param {AbortSignal} signal
 * @returns {import("./object.js").Tab}
 */
export function logsTab({ resource, namespace }, signal) {
  const text = logText();
  const pod = h("select", { name: "pod", "aria-label": "Pod", hidden: resource === "pods" });
  const container = h("select", { name: "container", "aria-label": "Container" });
  const previous = h("input", { type: "checkbox", checked: currentRoute().query.has("previous") });
  const timestamps = h("input", { type: "checkbox", checked: true });
  const status = h("p", { class: "note", role: "status" }, "Loading…");
  const omitted = h("p", { class: "note" });
  const follow = follower(namespace, text, status, signal);
  const nextPodSignal = signalSequence(signal);
  /** @type {string[]} */
  let pods = [];
  /** The pod whose containers the menu offers. */
  let example = "";

  const onPod = (/** @type {Details} */ { containers }) => {
    if (!containers.length) return;
    const names = containers.map(({ name }) => name);
    const hasChoiceChanged = fillMenu(container, names);
    if (hasChoiceChanged) refresh();
  };
  const refresh = () => {
    const isLabelled = pod.value === ALL_PODS;
    const chosen = isLabelled ? pods.slice(0, PODS_MAX) : pods.filter((name) => name === pod.value);
    follow(chosen, { container: container.value, previous: previous.checked, isLabelled });
    render(omitted, isLabelled && pods.length > PODS_MAX && `Only ${PODS_MAX} of the pods are shown.`);
    if (!chosen.length || chosen.includes(example)) return;
    [example] = chosen;
    const ref = { resource: "pods", namespace, name: example };
    watch("object", ref, nextPodSignal(), onPod, (error) => render(status, error.message));
  };
  const onChoice = () => {
    const name = pod.hidden || pod.value === ALL_PODS ? "" : pod.value;
    rememberInUrl({ pod: name, container: container.value, previous: previous.checked ? "true" : "" });
    refresh();
  };
  for (const control of [pod, container, previous]) control.onchange = onChoice;
  timestamps.onchange = () => text.element.classList.toggle("untimed", !timestamps.checked);
  const controls = [
    searchBox("Filter lines", "", text.filter),
    pod,
    container,
    h("label", {}, previous, " Previous run"),
    h("label", {}, timestamps, " Timestamps"),
  ];
  return {
    element: h(
      "div",
      { class: "stack" },
      h("div", { class: "toolbar" }, controls),
      text.element,
      status,
      omitted,
    ),
    update: (details, relations) => {
      if (resource !== "pods" && !relations) return;
      const related = (relations?.related ?? []).filter((object) => object.resource === "pods");
      pods = (resource === "pods" ? [details] : related).map((object) => object.name);
      fillMenu(pod, resource === "pods" ? pods : [ALL_PODS, ...pods]);
      refresh();
      if (!pods.length) render(status, "There are no pods.");
    },
  };
}
