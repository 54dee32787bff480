// The heat map of a large cluster: one cell for each node, on a canvas.
//
// A cell's "tone" is a CSS class: the node's state if that is notable, or else its level of the
// selected measure. A canvas cannot use classes, so the colors are read from the legend's swatches.

import { h, render } from "./dom.js";
import { count, number } from "./format.js";
import { options, STATE_NAMES } from "./parts.js";
import { currentRoute, objectUrl, rememberInUrl } from "./urls.js";

/** @import { MapNode } from "./protocol.js" */

const HEIGHT_PX = 320;
const CELL_PX = { min: 5, max: 28 };
const LEVELS = 5;
/** The positions of the measures in a MapNode. */
const FIELD = /** @type {const} */ ({ pods: 2, cpu: 4, memory: 5 });
const MEASURES = new Map([
  ["pods", { label: "Pods per node", field: FIELD.pods }],
  ["cpu", { label: "CPU requested", field: FIELD.cpu }],
  ["memory", { label: "Memory requested", field: FIELD.memory }],
]);

/**
 * Returns the class of a node's color.
 * @param {MapNode} node
 * @param {number} share From 0 to 1.
 */
function toneOf([, state, , unhealthy], share) {
  if (state === "error" || state === "idle") return state;
  if (state === "warning" || unhealthy) return "warning";
  return `level-${Math.min(LEVELS - 1, Math.floor(share * LEVELS))}`;
}

/** @param {MapNode} node */
function urlOf([name]) {
  return objectUrl({ resource: "nodes", namespace: "", name });
}

/** @param {MapNode | undefined} node */
function describe(node) {
  if (!node) return ["Point at a node, or use the arrow keys and Enter."];
  const [name, state, pods, unhealthy, cpu, memory] = node;
  const failing = unhealthy ? `, ${number(unhealthy)} unhealthy` : "";
  return [
    h("a", { href: urlOf(node) }, name),
    `: ${STATE_NAMES[state]} · ${count(pods, "pod")}${failing} · requested: CPU ${cpu}%, memory ${memory}%`,
  ];
}

/**
 * @param {string[]} tones
 * @param {string} top The value of the darkest level.
 */
function legendOf(tones, top) {
  const swatch = (/** @type {string} */ tone) => h("span", { class: `swatch ${tone}`, "data-tone": tone });
  const entry = (/** @type {string} */ tone, /** @type {string} */ label) =>
    h("li", {}, swatch(tone), `${label} (${number(tones.filter((nodeTone) => nodeTone === tone).length)})`);
  return [
    h(
      "li",
      {},
      "0",
      Array.from({ length: LEVELS }, (_, level) => swatch(`level-${level}`)),
      top,
    ),
    entry("error", "Not ready"),
    entry("warning", "Pressure or unhealthy pods"),
    entry("idle", "Cordoned"),
  ];
}

/**
 * Returns the color of each tone in the current theme.
 * @param {Element} legend
 */
function colorsByTone(legend) {
  const swatches = [...legend.querySelectorAll(".swatch")];
  return new Map(
    swatches.map((swatch) => [swatch.getAttribute("data-tone"), getComputedStyle(swatch).backgroundColor]),
  );
}

/**
 * Paints the cells, and returns their layout.
 * @param {HTMLCanvasElement} canvas
 * @param {string[]} colors
 * @param {number} selected
 */
function paint(canvas, colors, selected) {
  const width = canvas.clientWidth;
  const fitting = Math.floor(Math.sqrt((width * HEIGHT_PX) / colors.length));
  const size = Math.max(CELL_PX.min, Math.min(CELL_PX.max, fitting));
  const columns = Math.max(1, Math.floor(width / size));
  canvas.width = width * devicePixelRatio;
  canvas.height = Math.ceil(colors.length / columns) * size * devicePixelRatio;
  const context = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
  context.scale(devicePixelRatio, devicePixelRatio);
  const gap = Math.ceil(size / 12);
  const side = size - gap;
  colors.forEach((color, index) => {
    context.fillStyle = index === selected ? getComputedStyle(canvas).color : color;
    context.fillRect((index % columns) * size, Math.floor(index / columns) * size, side, side);
  });
  return { size, columns };
}

/**
 * Returns the heat map's element, and a function that shows nodes in it. It is hidden without nodes.
 * @param {AbortSignal} signal
 */
export function heatMap(signal) {
  /** @type {MapNode[]} */
  let nodes = [];
  let selected = -1;
  let layout = { size: 1, columns: 1 };
  const title = h("h2", { class: "grow" });
  const measures = [...MEASURES].map(([key, { label }]) => /** @type {[string, string]} */ ([key, label]));
  const measure = h(
    "select",
    { "aria-label": "Color by" },
    options(measures, currentRoute().query.get("color") ?? ""),
  );
  const canvas = h("canvas", { tabindex: 0, role: "application", "aria-label": "Heat map of nodes" });
  const legend = h("ul", { class: "legend note" });
  const caption = h("p", { class: "note", role: "status" });
  const toolbar = h("div", { class: "toolbar" }, title, legend, measure);
  const element = h("section", { class: "panel heat", hidden: true }, toolbar, canvas, caption);

  const draw = () => {
    element.hidden = !nodes.length;
    if (element.hidden) return;
    const field = MEASURES.get(measure.value)?.field ?? FIELD.pods;
    const isPercent = field !== FIELD.pods;
    const top = isPercent ? 100 : nodes.reduce((most, node) => Math.max(most, node[field]), 1);
    const tones = nodes.map((node) => toneOf(node, node[field] / top));
    render(title, count(nodes.length, "node"));
    render(legend, legendOf(tones, isPercent ? "100%" : number(top)));
    render(caption, describe(nodes[selected]));
    const colors = colorsByTone(legend);
    const cellColors = tones.map((tone) => colors.get(tone) ?? "");
    layout = paint(canvas, cellColors, selected);
  };
  const select = (/** @type {number} */ index) => {
    if (index === selected || !nodes[index]) return;
    selected = index;
    draw();
  };
  const selectAtPointer = (/** @type {MouseEvent} */ { offsetX, offsetY }) => {
    const column = Math.min(layout.columns - 1, Math.floor(offsetX / layout.size));
    select(Math.floor(offsetY / layout.size) * layout.columns + column);
  };
  const open = () => nodes[selected] && location.assign(urlOf(nodes[selected]));
  canvas.onpointermove = selectAtPointer;
  canvas.onclick = (event) => {
    selectAtPointer(event);
    open();
  };
  canvas.onkeydown = (event) => {
    const { columns } = layout;
    const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[event.key];
    if (event.key === "Enter") open();
    if (!step) return;
    select(selected < 0 ? 0 : selected + step);
    event.preventDefault();
  };
  measure.onchange = () => {
    rememberInUrl({ color: measure.value });
    draw();
  };
  addEventListener("resize", draw, { signal });
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw, { signal });
  const update = (/** @type {MapNode[]} */ latest) => {
    nodes = latest;
    draw();
  };
  return { element, update };
}
