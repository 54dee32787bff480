// Charts of the CPU and memory usage of a pod, a workload or a node.

import { watch } from "./connection.js";
import { h, render, svg } from "./dom.js";
import { bytes, cores } from "./format.js";
import { note, panel, showFailureIn } from "./parts.js";

/** @import { Ref, Usage } from "./protocol.js" */

const WIDTH = 300;
const HEIGHT = 100;
/** The top of a chart, as a multiple of the highest value in it. */
const HEADROOM = 1.25;

/**
 * @param {string} title
 * @param {[number, number][]} points Seconds and values, oldest first.
 * @param {number} limit 0 if there is none.
 * @param {(value: number) => string} format
 */
function chart(title, points, limit, format) {
  const [now, latest] = points[points.length - 1];
  const [start] = points[0];
  const span = now - start;
  const peak = Math.max(...points.map(([, value]) => value));
  // A limit far above the usage would flatten the line.
  const showsLimit = limit > 0 && limit < peak * 10;
  const top = Math.max(peak, showsLimit ? limit : 0) * HEADROOM;
  const x = (/** @type {number} */ time) => (WIDTH * (1 - (now - time) / (span || 1))).toFixed(1);
  const y = (/** @type {number} */ value) => (HEIGHT * (1 - value / (top || 1))).toFixed(1);
  const line = `M${points.map(([time, value]) => `${x(time)},${y(value)}`).join(" L")}`;
  const since = span < 120 ? `${Math.round(span)} s` : `${Math.round(span / 60)} min`;
  return h(
    "figure",
    { class: "chart" },
    h("figcaption", {}, `${title} `, h("strong", {}, format(latest)), limit > 0 && ` of ${format(limit)}`),
    svg(
      "svg",
      {
        viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
        preserveAspectRatio: "none",
        role: "img",
        "aria-label": `${title} over time`,
      },
      svg("path", { class: "area", d: `${line} V${HEIGHT} H${x(start)} Z` }),
      svg("path", { class: "line", d: line }),
      svg("path", { class: "dot", d: `M${WIDTH},${y(latest)} h0` }),
      showsLimit && svg("path", { class: "limit", d: `M0,${y(limit)} H${WIDTH}` }),
    ),
    h(
      "div",
      { class: "axis note" },
      h("span", {}, span ? `${since} ago` : "collecting samples…"),
      h("span", {}, `peak ${format(peak)}`),
      h("span", {}, "now"),
    ),
  );
}

/** @param {Usage} usage */
function content({ samples, cpuLimit, memoryLimit, message }) {
  if (!samples.length) return [note(message || "Waiting for the first sample…")];
  return [
    chart(
      "CPU",
      samples.map(([time, cpu]) => [time, cpu]),
      cpuLimit,
      cores,
    ),
    chart(
      "Memory",
      samples.map(([time, , memory]) => [time, memory]),
      memoryLimit,
      bytes,
    ),
    message && note(message),
  ];
}

/**
 * Returns a panel whose charts follow an object's usage until `signal` aborts.
 * @param {Ref} ref
 * @param {AbortSignal} signal
 */
export function usageCharts(ref, signal) {
  const charts = h("div", { class: "charts" }, note("Loading…"));
  watch("usage", ref, signal, (usage) => render(charts, content(usage)), showFailureIn(charts));
  return panel("Usage", charts);
}
