// The object view: one object's actions and findings, and its overview, logs or YAML.

import { actionButtons } from "./actions.js";
import { watch } from "./connection.js";
import { h, render } from "./dom.js";
import { logsTab } from "./logs.js";
import { overviewTab } from "./overview.js";
import { failure, findingCard, note, showFailureIn } from "./parts.js";
import { objectOf, objectUrl, url } from "./urls.js";
import { highlightYaml } from "./yaml.js";

/** @import { Details, Ref, Relations } from "./protocol.js" */
/** @typedef {{ element: HTMLElement, update: (details: Details, relations?: Relations) => void }} Tab */

/** @returns {Tab} */
function yamlTab() {
  const element = h("div", { class: "panel" });
  return { element, update: (details) => render(element, h("pre", {}, highlightYaml(details.yaml))) };
}

/** @type {Map<string, { label: string, create: (ref: Ref, signal: AbortSignal) => Tab }>} */
const TABS = new Map([
  ["", { label: "Overview", create: overviewTab }],
  ["logs", { label: "Logs", create: logsTab }],
  ["yaml", { label: "YAML", create: yamlTab }],
]);

/**
 * @param {Ref} ref
 * @param {string} kind
 */
function breadcrumb({ resource, namespace }, kind) {
  const inNamespace = h("a", { href: url(["map"], { namespace }) }, namespace);
  return [h("a", { href: url(["list", resource]) }, kind), namespace && [" in namespace ", inNamespace]];
}

/**
 * @param {Details} details
 * @param {string} selected
 */
function tabLinks(details, selected) {
  const hasPods = details.hasUsage && details.resource !== "nodes";
  return [...TABS]
    .filter(([tab]) => tab !== "logs" || hasPods)
    .map(([tab, { label }]) =>
      h("a", { href: objectUrl(details, { tab }), "aria-current": tab === selected && "page" }, label),
    );
}

/** @type {import("./main.js").View["show"]} */
export function show(main, route, signal) {
  const ref = objectOf(route);
  const wanted = route.query.get("tab") ?? "";
  const selected = TABS.has(wanted) ? wanted : "";
  const tab = (TABS.get(selected)?.create ?? overviewTab)(ref, signal);
  const path = h("p", { class: "note" }, breadcrumb(ref, ref.resource));
  const buttons = h("div", { class: "toolbar" });
  const status = h("div", { class: "stack" }, note("Loading…"));
  const findings = h("div", { class: "stack" });
  const tabs = h("nav", { class: "tabs", "aria-label": "Sections" });
  const body = h("div", { class: "stack", hidden: true }, findings, tabs, tab.element);
  const title = h("div", { class: "grow" }, path, h("h1", {}, ref.name));
  main.append(h("div", { class: "toolbar" }, title, buttons), status, body);

  // Details and relations arrive on separate channels, in any order. The tab gets the latest of both.
  /** @type {Details | undefined} */
  let details;
  /** @type {Relations | undefined} */
  let relations;
  const onDetails = (/** @type {Details} */ data) => {
    details = data;
    body.hidden = !data.exists;
    render(path, breadcrumb(ref, data.kind));
    render(
      status,
      !data.exists && h("p", { class: "empty", role: "status" }, `This ${data.kind} does not exist.`),
    );
    render(buttons, data.exists && actionButtons(data));
    render(tabs, tabLinks(data, selected));
    if (data.exists) tab.update(data, relations);
  };
  const onRelations = (/** @type {Relations} */ data) => {
    relations = data;
    render(findings, data.findings.map(findingCard));
    if (details?.exists) tab.update(details, data);
  };
  watch("object", ref, signal, onDetails, (error) => {
    body.hidden = true;
    render(buttons);
    render(status, failure(error));
  });
  watch("relations", ref, signal, onRelations, showFailureIn(findings));
}
