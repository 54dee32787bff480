// The map view: routes, Services, workloads with their pods, and nodes, joined by lines.
//
// The server sends a "card" for each object, which is shown as a box. Connected boxes share a row,
// called a lane. The browser lays the boxes out; then an SVG overlay draws the edges between them.

import { watch } from "./connection.js";
import { h, render, signalSequence, svg } from "./dom.js";
import { count, number } from "./format.js";
import { heatMap } from "./heatmap.js";
import {
  externalLink,
  note,
  STATE_NAMES,
  searchBox,
  showFailureIn,
  stateIcon,
  unreadableNote,
} from "./parts.js";
import { namespace, objectUrl, rememberInUrl } from "./urls.js";

/** @import { Child } from "./dom.js" */
/** @import { Card, ClusterMap, MapNode, MapPod, MapWorkload, Ref, State } from "./protocol.js" */
/** @typedef {{ from: string, to: string, state: State }} Edge */

/** With more nodes than this, the heat map replaces their cards. */
const NODE_CARDS_MAX = 12;

/** @param {Ref} ref */
const keyOf = (ref) => `${ref.resource}/${ref.namespace}/${ref.name}`;
/** @param {string} name */
const nodeRef = (name) => ({ resource: "nodes", namespace: "", name });

/**
 * @param {ClusterMap} map
 * @returns {Edge[]}
 */
function edgesOf({ routes, services, workloads }) {
  const link = (/** @type {Ref} */ from, /** @type {Ref & { state: State }} */ to) => ({
    from: keyOf(from),
    to: keyOf(to),
    state: to.state,
  });
  return [
    ...routes.flatMap((route) => route.to.map((index) => link(route, services[index]))),
    ...services.flatMap((service) => service.to.map((index) => link(service, workloads[index]))),
    ...workloads.flatMap((workload) =>
      [...new Set(workload.pods.map((pod) => pod.node))].map((node) =>
        link(workload, { ...nodeRef(node), state: "ok" }),
      ),
    ),
  ];
}

/**
 * Groups what is connected into lanes, so that lines stay short and seldom cross.
 * @param {ClusterMap} map
 */
function lanesOf({ routes, services, workloads }) {
  /** @type {Map<Card, Card>} A union-find forest: connected cards have the same root. */
  const parents = new Map();
  const rootOf = (/** @type {Card} */ card) => {
    let root = card;
    while (parents.has(root)) root = parents.get(root) ?? root;
    return root;
  };
  const join = (/** @type {Card} */ from, /** @type {Card} */ to) => {
    if (rootOf(from) !== rootOf(to)) parents.set(rootOf(to), rootOf(from));
  };
  for (const route of routes) for (const index of route.to) join(route, services[index]);
  for (const service of services) for (const index of service.to) join(service, workloads[index]);
  return [...new Set([...routes, ...services, ...workloads].map(rootOf))].map((root) => {
    const isHere = (/** @type {Card} */ card) => rootOf(card) === root;
    return {
      root,
      routes: routes.filter(isHere),
      services: services.filter(isHere),
      workloads: workloads.filter(isHere),
    };
  });
}

/**
 * @param {Card & { urls?: string[] }} card
 * @param {Child[]} children
 */
function box(card, ...children) {
  const scope = card.namespace && !namespace() ? ` · ${card.namespace}` : "";
  return h(
    "div",
    { class: `box ${card.state}`, "data-key": keyOf(card) },
    h("div", { class: "name" }, stateIcon(card.state), h("a", { href: objectUrl(card) }, card.name)),
    h("div", { class: "note" }, card.kind, scope, card.detail && ` · ${card.detail}`),
    card.urls?.slice(0, 1).map(externalLink),
    ...children,
  );
}

/**
 * Returns a small square for each pod, and the number of `more` pods that have none.
 * @param {(MapPod & { namespace: string })[]} pods
 * @param {number} more
 */
function podSquares(pods, more) {
  const square = (/** @type {(typeof pods)[number]} */ pod) => {
    const revision = pod.outdated ? ", old revision" : "";
    const placement = pod.node && ` on ${pod.node}`;
    const title = `${pod.name}: ${pod.status}${revision}${placement}`;
    const href = objectUrl({ ...pod, resource: "pods" });
    const className = `pod ${pod.state}${pod.outdated ? " outdated" : ""}`;
    // Not in the tab order: the page of the workload or the node lists them.
    return h("a", {
      class: className,
      href,
      title,
      tabindex: -1,
      "data-key": `${pod.namespace}/${pod.name}`,
    });
  };
  return h(
    "div",
    { class: "pods" },
    pods.map(square),
    more > 0 && h("span", { class: "note" }, `+${number(more)}`),
  );
}

/**
 * @param {MapNode} node
 * @param {(MapPod & { namespace: string })[]} pods
 */
function nodeBox([name, state, total, , cpu, memory], pods) {
  const meter = (/** @type {string} */ label, /** @type {number} */ value) =>
    h(
      "label",
      { class: "meter note", title: `${label} that the pods request, of the node's allocatable amount` },
      h("span", {}, label),
      h("progress", { value, max: 100 }),
      `${value}%`,
    );
  const card = { ...nodeRef(name), kind: "Node", state, detail: count(total, "pod") };
  return box(
    card,
    note("Requested by pods:"),
    meter("CPU", cpu),
    meter("Memory", memory),
    podSquares(pods, total - pods.length),
  );
}

/** @param {MapWorkload} workload */
function podsOf({ pods, namespace }) {
  return pods.map((pod) => ({ ...pod, namespace }));
}

/** @param {MapWorkload} workload */
function workloadBox(workload) {
  return box(workload, podSquares(podsOf(workload), workload.morePods));
}

/**
 * A group of boxes that are connected to nothing else.
 * @param {string} title
 * @param {Element[]} boxes
 */
function group(title, boxes) {
  return boxes.length > 0 && h("div", { class: "group", "data-key": title }, h("h2", {}, title), boxes);
}

/** @param {ReturnType<typeof lanesOf>[number]} lane */
function laneRow({ root, routes, services, workloads }) {
  const routeBoxes = routes.map((route) => box(route));
  const serviceBoxes = services.map((service) => box(service));
  return h(
    "div",
    { class: "lane", "data-key": keyOf(root) },
    h("div", {}, routeBoxes),
    h("div", {}, serviceBoxes),
    h("div", {}, workloads.map(workloadBox)),
  );
}

/**
 * Returns the map's two columns: the lanes, and the nodes unless the heat map shows them.
 * @param {ClusterMap} map
 */
function columns(map) {
  const isAlone = (/** @type {ReturnType<typeof lanesOf>[number]} */ lane) =>
    lane.routes.length + lane.services.length + lane.workloads.length === 1;
  const allLanes = lanesOf(map);
  const alone = allLanes.filter(isAlone);
  const lanes = allLanes.filter((lane) => !isAlone(lane)).map(laneRow);
  const titles = ["Ingresses and routes", "Services", "Workloads and pods"].map((title) =>
    h("h2", {}, title),
  );
  const nodes = map.nodes.length <= NODE_CARDS_MAX ? map.nodes : [];
  const active = map.workloads.flatMap(podsOf).filter((pod) => !pod.finished);
  const onNodes = Map.groupBy(active, (pod) => pod.node);
  return [
    h(
      "div",
      { class: "lanes" },
      lanes.length > 0 && h("div", { class: "lane titles" }, titles),
      lanes,
      group("Workloads without a Service", alone.flatMap((lane) => lane.workloads).map(workloadBox)),
      group(
        "Other Services and routes",
        alone.flatMap((lane) => [...lane.routes, ...lane.services]).map((card) => box(card)),
      ),
      !allLanes.length && h("p", { class: "empty" }, "No workloads or Services found."),
    ),
    nodes.length > 0 &&
      h(
        "div",
        { class: "nodes" },
        h("h2", {}, "Nodes"),
        nodes.map((node) => nodeBox(node, onNodes.get(node[0]) ?? [])),
      ),
  ];
}

/**
 * Returns the edges on any path through a box.
 * @param {Edge[]} edges
 * @param {string} key
 */
function pathsThrough(edges, key) {
  /** @type {(boxKey: string, near: "from" | "to", far: "from" | "to") => Edge[]} */
  const follow = (boxKey, near, far) =>
    edges.filter((edge) => edge[near] === boxKey).flatMap((edge) => [edge, ...follow(edge[far], near, far)]);
  return new Set([...follow(key, "from", "to"), ...follow(key, "to", "from")]);
}

/**
 * Returns an SVG curve for each edge that is shown, between the current positions of its boxes.
 * @param {Element} graph
 * @param {Edge[]} edges
 * @param {string} focus The key of the box under the pointer or with the focus.
 */
function lines(graph, edges, focus) {
  const origin = graph.getBoundingClientRect();
  const boxes = new Map(
    [...graph.querySelectorAll(".box")].map((element) => [element.getAttribute("data-key"), element]),
  );
  const highlighted = pathsThrough(edges, focus);
  return edges.map((edge) => {
    const fromBox = boxes.get(edge.from);
    const toBox = boxes.get(edge.to);
    if (!fromBox || !toBox) return false;
    // Lines from a group would cross its other boxes.
    if (fromBox.closest(".group") && !highlighted.has(edge)) return false;
    const from = fromBox.getBoundingClientRect();
    const to = toBox.getBoundingClientRect();
    const x1 = from.right - origin.left;
    const y1 = from.top + from.height / 2 - origin.top;
    const x2 = to.left - origin.left;
    const y2 = to.top + to.height / 2 - origin.top;
    const middle = (x1 + x2) / 2;
    const usualWeight = edge.to.startsWith("nodes/") ? "faint" : "";
    const weight = highlighted.has(edge) ? "highlighted" : usualWeight;
    return svg("path", {
      class: `${edge.state} ${weight}`,
      d: `M${x1},${y1} C${middle},${y1} ${middle},${y2} ${x2},${y2}`,
    });
  });
}

/** Returns the legend, which shows each state both as a box's icon and as a pod's square. */
function legend() {
  const mark = (/** @type {string} */ className) => h("span", { class: className, "aria-hidden": "true" });
  return h(
    "ul",
    { class: "legend note", "aria-label": "Legend" },
    Object.entries(STATE_NAMES).map(([state, name]) =>
      h("li", {}, mark(`state ${state}`), mark(`pod ${state}`), name),
    ),
    h("li", {}, mark("pod ok outdated"), "Pod of an old revision"),
    h("li", {}, mark("failing-path"), "Failing path"),
  );
}

/** @type {import("./main.js").View["show"]} */
export function show(main, route, signal) {
  const heat = heatMap(signal);
  const overlay = svg("svg", { class: "edges", "aria-hidden": "true" });
  const body = h("div", { class: "columns" }, note("Reading the cluster…"));
  const graph = h("div", { class: "graph" }, overlay, body);
  const notes = h("div");
  /** @type {Edge[]} */
  let edges = [];
  let focus = "";
  const drawLines = () => render(overlay, lines(graph, edges, focus));
  const highlightPaths = (/** @type {Event} */ { target }) => {
    const targetBox = target instanceof Element ? target.closest(".box") : null;
    const key = targetBox?.getAttribute("data-key") ?? "";
    if (key === focus) return;
    focus = key;
    drawLines();
  };
  const update = (/** @type {ClusterMap} */ map) => {
    heat.update(map.nodes.length > NODE_CARDS_MAX ? map.nodes : []);
    render(body, columns(map));
    const omitted = map.moreRoutes + map.moreServices + map.moreWorkloads;
    const more =
      omitted > 0 && note(`${count(omitted, "more object")} not shown. Search, or select a namespace.`);
    render(notes, more, unreadableNote(map.unreadable));
    edges = edgesOf(map);
    drawLines();
  };
  const nextSignal = signalSequence(signal);
  const follow = (/** @type {string} */ search) => {
    rememberInUrl({ search });
    watch("map", { namespace: namespace(), search }, nextSignal(), update, showFailureIn(notes));
  };
  const search = route.query.get("search") ?? "";
  const toolbar = h("div", { class: "toolbar" }, searchBox("Search the map", search, follow), legend());
  main.append(h("h1", {}, "Map"), heat.element, toolbar, graph, notes);
  for (const type of ["pointerover", "focusin", "pointerleave"]) graph.addEventListener(type, highlightPaths);
  addEventListener("resize", drawLines, { signal });
  follow(search);
}
