// The health view: how much is healthy, and the findings of `pybernetes why`, worst first.

import { watch } from "./connection.js";
import { h, render } from "./dom.js";
import { count, number } from "./format.js";
import { findingCard, note, showFailureIn, unreadableNote } from "./parts.js";
import { namespace, url } from "./urls.js";

/** @import { Health, Tally } from "./protocol.js" */

/** @type {[countKey: keyof Health["counts"], label: string, linkPath: string[]][]} */
const TILES = [
  ["nodes", "Nodes", ["list", "nodes"]],
  ["workloads", "Workloads", ["map"]],
  ["pods", "Pods", ["list", "pods"]],
  ["services", "Services", ["list", "services"]],
];

const CHECKED =
  "Checked: pods, workloads, HPAs, Services, Ingresses, routes, NetworkPolicies, PVCs, nodes and their events." +
  " This does not cover other resources, problems that have just begun, or errors inside applications.";

/**
 * Returns a link that shows how many objects of one sort are healthy.
 * @param {string} label
 * @param {string[]} path
 * @param {Tally} tally
 * @param {boolean} isFailing
 */
function tile(label, path, { healthy, total }, isFailing) {
  const healthClass = isFailing ? "health failing" : "health";
  return h(
    "a",
    { class: "tile", href: url(path) },
    h("span", { class: "label" }, label),
    h("span", {}, h("strong", {}, number(healthy)), ` of ${number(total)} healthy`),
    h("progress", {
      class: total ? healthClass : "",
      value: healthy,
      max: total || 1,
      "aria-hidden": "true",
    }),
  );
}

/** @param {Health} health */
function content({ counts, failing, findings, more, unreadable }) {
  const scope = namespace() ? `namespace ${namespace()}` : "the cluster";
  const total = findings.length + more;
  return [
    h(
      "div",
      { class: "tiles" },
      TILES.map(([key, label, path]) => counts[key] && tile(label, path, counts[key], failing.includes(key))),
    ),
    h(
      "p",
      { class: total ? "verdict" : "verdict empty", role: "status" },
      total ? `${count(total, "problem")} in ${scope}, worst first` : `No findings for ${scope}.`,
    ),
    !total && note(CHECKED),
    findings.map(findingCard),
    more > 0 && note(`${number(more)} more are not shown. Select a namespace, or run pybernetes why.`),
    unreadableNote(unreadable),
  ];
}

/** @type {import("./main.js").View["show"]} */
export function show(main, _route, signal) {
  const body = h("div", { class: "stack" }, note("Reading the cluster…"));
  main.append(h("h1", {}, "Health"), body);
  watch(
    "health",
    { namespace: namespace() },
    signal,
    (data) => render(body, content(data)),
    showFailureIn(body),
  );
}
