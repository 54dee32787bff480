// The logs tab: follows a container of a pod, or of one of a workload's pods.

import { watch } from "./connection.js";
import { h, render, successive } from "./dom.js";
import { options, searchBox } from "./parts.js";
import { currentRoute, remember } from "./urls.js";

/** @import { Ref } from "./protocol.js" */

const LINES_MAX = 2000;
/** The log follows new lines while it is scrolled to within this distance of its end. */
const END_PX = 40;
// biome-ignore lint/suspicious/noControlCharactersInRegex: terminal colors start with ESC
const TERMINAL_COLOR = /\u001b\[[0-9;]*m/g;

/** The scrolling text, with its filter. */
function logText() {
  const element = h("pre", {
    class: "log",
    tabindex: 0,
    role: "log",
    "aria-live": "off",
    "aria-label": "Log",
  });
  let filter = "";
  const isHidden = (/** @type {string} */ line) => !line.toLowerCase().includes(filter);
  return {
    element,
    append(/** @type {string[]} */ lines) {
      const isAtEnd = element.scrollHeight - element.scrollTop - element.clientHeight < END_PX;
      const shown = lines.slice(-LINES_MAX).map((line) => line.replace(TERMINAL_COLOR, ""));
      element.append(...shown.map((line) => h("span", { hidden: isHidden(line) }, `${line}\n`)));
      for (let extra = element.childElementCount - LINES_MAX; extra > 0; extra--)
        element.firstChild?.remove();
      if (isAtEnd) element.scrollTop = element.scrollHeight;
    },
    filter(/** @type {string} */ text) {
      filter = text.toLowerCase();
      for (const line of element.querySelectorAll("span")) line.hidden = isHidden(line.textContent ?? "");
    },
  };
}

/**
 * Fills a menu, keeping the current or the URL's choice if it exists. Returns whether it changed.
 * @param {HTMLSelectElement} menu
 * @param {string[]} names
 */
function offer(menu, names) {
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
 * @param {Ref} ref
 * @param {AbortSignal} signal
 * @returns {import("./object.js").Tab}
 */
export function logsTab({ resource, namespace }, signal) {
  const text = logText();
  const pod = h("select", { name: "pod", "aria-label": "Pod", hidden: resource === "pods" });
  const container = h("select", { name: "container", "aria-label": "Container" });
  const previous = h("input", { type: "checkbox", checked: currentRoute().query.has("previous") });
  const status = h("p", { class: "note", role: "status" }, "Loading…");
  const showError = (/** @type {{ message: string }} */ error) => render(status, error.message);
  const [nextPod, nextLog] = [successive(signal), successive(signal)];

  const followLog = () => {
    const params = { namespace, name: pod.value, container: container.value, previous: previous.checked };
    const logSignal = nextLog();
    render(text.element);
    if (!container.value) return;
    watch(
      "logs",
      params,
      logSignal,
      ({ lines, reset, message }) => {
        if (reset) render(text.element);
        text.append(lines);
        render(status, message || (previous.checked ? "The log of the previous run." : "Following the log."));
      },
      showError,
    );
  };
  const followPod = () => {
    const podSignal = nextPod();
    offer(container, []);
    followLog();
    if (!pod.value) return;
    const onPod = (/** @type {{ containers: string[] }} */ it) =>
      offer(container, it.containers) && followLog();
    watch("object", { resource: "pods", namespace, name: pod.value }, podSignal, onPod, showError);
  };
  pod.onchange = () => {
    remember({ pod: pod.value });
    followPod();
  };
  container.onchange = previous.onchange = () => {
    remember({ container: container.value, previous: previous.checked ? "true" : "" });
    followLog();
  };
  const controls = [
    searchBox("Filter lines", "", text.filter),
    pod,
    container,
    h("label", {}, previous, " Previous run"),
  ];
  return {
    element: h("div", { class: "stack" }, h("div", { class: "toolbar" }, controls), text.element, status),
    update: (details, relations) => {
      const pods =
        resource === "pods" ? [details] : (relations?.related ?? []).filter((it) => it.resource === "pods");
      if (
        offer(
          pod,
          pods.map((it) => it.name),
        )
      )
        followPod();
      if (relations && !pods.length) render(status, "There are no pods.");
    },
  };
}
