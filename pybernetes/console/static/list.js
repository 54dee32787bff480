// The resources view: the objects of any kind, as `kubectl get` prints them, with search and sorting.

import { call, watch } from "./connection.js";
import { h, render, signalSequence } from "./dom.js";
import { number } from "./format.js";
import { ageOf, note, options, searchBox, showFailureIn, table } from "./parts.js";
import { currentRoute, namespace, objectUrl, rememberInUrl, url } from "./urls.js";

/** @import { Child } from "./dom.js" */
/** @import { Kind, ListParams, Ref, Table } from "./protocol.js" */
/**
 * Changes query parameters of the URL, and shows the list that they select.
 * @typedef {(changes: Record<string, string>) => void} Change
 */

const PAGE_ROWS = 100;
const COMMON_KINDS = [
  ["pods", "Pods"],
  ["deployments.apps", "Deployments"],
  ["statefulsets.apps", "StatefulSets"],
  ["daemonsets.apps", "DaemonSets"],
  ["jobs.batch", "Jobs"],
  ["services", "Services"],
  ["ingresses.networking.k8s.io", "Ingresses"],
  ["configmaps", "ConfigMaps"],
  ["secrets", "Secrets"],
  ["persistentvolumeclaims", "PVCs"],
  ["nodes", "Nodes"],
  ["events", "Events"],
];
const STATUS_COLUMNS = new Set(["Status", "Type"]);
const BAD_STATUS = /Err|BackOff|Failed|OOM|NotReady|Evicted|Lost|Warning/;

/** @returns {ListParams} */
function paramsOfUrl() {
  const { path, query } = currentRoute();
  return {
    resource: path[0] || "pods",
    namespace: namespace(),
    search: query.get("search") ?? "",
    sort: query.get("sort") ?? "",
    descending: query.has("descending"),
    offset: Math.max(0, Number.parseInt(query.get("offset") ?? "", 10) || 0),
  };
}

/**
 * Returns a column's header. A click sorts by the column, and another reverses the order.
 * @param {string} column
 * @param {ListParams} params
 * @param {Change} change
 */
function header(column, { sort, descending }, change) {
  const isSorted = sort === column;
  const onclick = () =>
    change({ sort: column, descending: isSorted && !descending ? "true" : "", offset: "" });
  return h(
    "th",
    { scope: "col", "aria-sort": isSorted && (descending ? "descending" : "ascending") },
    h("button", { type: "button", onclick }, column),
  );
}

/**
 * @param {string} column
 * @param {string} text
 * @param {Ref} [subject]
 */
function cell(column, text, subject) {
  if (subject && column === "Object") return h("td", {}, h("a", { href: objectUrl(subject) }, text));
  const tone = STATUS_COLUMNS.has(column) && BAD_STATUS.test(text) && "bad";
  return h("td", { class: column === "Message" ? "wrap" : tone }, text);
}

/**
 * Returns the count of rows, with Previous and Next buttons if there are several pages.
 * @param {Table} data
 * @param {ListParams} params
 * @param {Change} change
 */
function pager({ rows, matched, total, complete }, { offset }, change) {
  const button = (/** @type {string} */ label, /** @type {number} */ to, /** @type {boolean} */ disabled) =>
    h("button", { type: "button", disabled, onclick: () => change({ offset: String(to || "") }) }, label);
  const isPaged = matched > PAGE_ROWS || offset > 0;
  const range = isPaged && rows.length ? `${number(offset + 1)}–${number(offset + rows.length)} of ` : "";
  const amount =
    matched === total
      ? `${number(total)} in total`
      : `${number(matched)} matching, ${number(total)} in total`;
  return h(
    "div",
    { class: "toolbar" },
    h("span", { class: "note grow", role: "status" }, range, amount, !complete && ", still loading…"),
    isPaged && button("Previous", Math.max(0, offset - PAGE_ROWS), offset === 0),
    isPaged && button("Next", offset + PAGE_ROWS, offset + PAGE_ROWS >= matched),
  );
}

/**
 * @param {Table} data
 * @param {ListParams} params
 * @param {Change} change
 */
function content(data, params, change) {
  const hasNamespace = data.namespaced && !params.namespace;
  // As in kubectl, an Event's generated name is left out. Its age links to it.
  const hasName = data.kind !== "Event";
  const columns = [hasNamespace && "Namespace", hasName && "Name", ...data.columns, "Age"];
  const link = (/** @type {Table["rows"][number]} */ row, /** @type {Child} */ label) =>
    h("a", { href: objectUrl({ ...row, resource: params.resource }) }, label);
  const rows = data.rows.map((row) =>
    h(
      "tr",
      { "data-key": `${row.namespace}/${row.name}` },
      hasNamespace && h("td", {}, row.namespace),
      hasName && h("td", {}, link(row, row.name)),
      row.cells.map((text, index) => cell(data.columns[index], text, row.subject)),
      h("td", {}, hasName ? ageOf(row.created) : link(row, ageOf(row.created))),
    ),
  );
  const head = columns.flatMap((column) => (column ? [header(column, params, change)] : []));
  return [
    rows.length
      ? h("div", { class: "panel flush" }, table(`${data.kind} objects`, head, rows))
      : h("p", { class: "empty" }, data.complete ? `No ${data.kind} objects found.` : "Loading…"),
    data.note && note(data.note),
    pager(data, params, change),
  ];
}

/** @param {string} selected */
function commonKinds(selected) {
  return COMMON_KINDS.map(([resource, label]) =>
    h("a", { href: url(["list", resource]), "aria-current": resource === selected && "page" }, label),
  );
}

/**
 * Returns the options of the menu of kinds, by API group.
 * @param {Kind[]} kinds
 * @param {string} selected
 */
function kindOptions(kinds, selected) {
  const sorted = kinds.toSorted((a, b) => a.group.localeCompare(b.group) || a.kind.localeCompare(b.kind));
  return [...Map.groupBy(sorted, (kind) => kind.group || "core")].map(([label, members]) =>
    h(
      "optgroup",
      { label },
      options(
        members.map((member) => [member.resource, member.kind]),
        selected,
      ),
    ),
  );
}

/**
 * Moves the focus between the search box and the rows with the arrow keys.
 * @param {HTMLElement} root
 * @param {KeyboardEvent} event
 */
function moveFocus(root, event) {
  const stops = /** @type {HTMLElement[]} */ ([...root.querySelectorAll("input[type=search], tbody a")]);
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  const position = stops.indexOf(/** @type {HTMLElement} */ (event.target));
  if (!step || position < 0) return;
  stops[position + step]?.focus();
  event.preventDefault();
}

/** @type {import("./main.js").View["show"]} */
export function show(main, _route, signal) {
  const { resource, search } = paramsOfUrl();
  const body = h("div", { class: "stack" }, note("Loading…"));
  const nextSignal = signalSequence(signal);
  /** @type {Change} */
  const change = (changes) => {
    rememberInUrl(changes);
    const params = paramsOfUrl();
    render(tabs, commonKinds(params.resource));
    watch(
      "list",
      params,
      nextSignal(),
      (data) => render(body, content(data, params, change)),
      showFailureIn(body),
    );
  };
  const kinds = h("select", { "aria-label": "Kind" }, options([[resource, resource]], resource));
  kinds.onchange = () => {
    history.pushState(null, "", url(["list", kinds.value], { search: paramsOfUrl().search }));
    change({});
  };
  const tabs = h("nav", { class: "tabs", "aria-label": "Common kinds" });
  main.append(
    h("h1", {}, "Resources"),
    tabs,
    h(
      "div",
      { class: "toolbar" },
      searchBox("Search names, columns and labels", search, (text) => change({ search: text, offset: "" })),
      kinds,
    ),
    body,
  );
  main.addEventListener("keydown", (event) => moveFocus(main, event), { signal });
  change({});
  call("kinds", {}, { signal }).then(
    (data) => render(kinds, kindOptions(data.kinds, resource)),
    showFailureIn(body),
  );
}
