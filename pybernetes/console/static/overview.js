// The overview of an object: facts, usage, conditions, related objects, events and metadata.

import { usageCharts } from "./charts.js";
import { call, watch } from "./connection.js";
import { h, render, signalSequence } from "./dom.js";
import { number } from "./format.js";
import { ageOf, externalLink, failure, note, panel, showFailureIn, stateIcon, table } from "./parts.js";
import { objectUrl } from "./urls.js";

/** @import { Child } from "./dom.js" */
/** @import { Container, Details, ObjectEvent, Ref, Relations } from "./protocol.js" */

/** Longer annotations are cut; the YAML tab has them whole. */
const VALUE_LENGTH_MAX = 300;
const LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration";

/** @param {[string, Child][]} pairs */
function definitions(pairs) {
  return h(
    "dl",
    {},
    pairs.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]),
  );
}

/**
 * @param {string} title
 * @param {Record<string, string>} values
 */
function metadataPanel(title, values) {
  const cut = (/** @type {string} */ text) =>
    text.length > VALUE_LENGTH_MAX ? `${text.slice(0, VALUE_LENGTH_MAX)}…` : text;
  const entries = Object.entries(values).filter(([name]) => name !== LAST_APPLIED);
  return entries.length > 0 && panel(title, definitions(entries.map(([name, value]) => [name, cut(value)])));
}

/** @param {Details["conditions"]} conditions */
function conditionsPanel(conditions) {
  const rows = conditions.map(({ type, status, reason, since, message }) =>
    h(
      "tr",
      {},
      [type, status, reason, ageOf(since)].map((cell) => h("td", {}, cell)),
      h("td", { class: "wrap" }, message),
    ),
  );
  return (
    rows.length > 0 &&
    panel("Conditions", table("Conditions", ["Type", "Status", "Reason", "Age", "Message"], rows))
  );
}

/** @param {Container} container */
function containerSection({ name, role, image, ports, requests, limits, state, lastState, restarts }) {
  const facts = {
    Image: image,
    State: state,
    "Last state": lastState,
    Restarts: restarts > 0 ? number(restarts) : "",
    Ports: ports.join(", "),
    Requests: requests.join(", "),
    Limits: limits.join(", "),
  };
  return h(
    "div",
    { "data-key": name },
    h("h3", {}, name, role && h("span", { class: "note" }, ` ${role}`)),
    definitions(Object.entries(facts).filter(([, value]) => value)),
  );
}

/** @param {Container[]} containers */
function containersPanel(containers) {
  const sections = h("div", { class: "containers" }, containers.map(containerSection));
  return containers.length > 0 && panel("Containers", sections);
}

/** @param {Relations} relations */
function urlsPanel({ urls }) {
  return urls.length > 0 && panel("URLs", urls.map(externalLink));
}

/** @param {Relations} relations */
function relatedPanel({ related, moreRelated }) {
  const items = related.map((card) =>
    h(
      "li",
      { "data-key": objectUrl(card) },
      stateIcon(card.state),
      h("a", { href: objectUrl(card) }, h("span", { class: "kind" }, card.kind), " ", card.name),
      h("span", { class: "note" }, card.detail),
    ),
  );
  const more = moreRelated > 0 && note(`${number(moreRelated)} more are not shown.`);
  return items.length > 0 && panel("Related objects", h("ul", { class: "related" }, items), more);
}

/** @param {ObjectEvent[]} events */
function eventTable(events) {
  const rows = events.map(({ type, reason, last, count, message }) =>
    h(
      "tr",
      {},
      h("td", { class: type === "Warning" && "bad" }, type),
      [reason, ageOf(last), number(count)].map((cell) => h("td", {}, cell)),
      h("td", { class: "wrap" }, message),
    ),
  );
  return rows.length
    ? table("Events", ["Type", "Reason", "Age", "Count", "Message"], rows)
    : note("No recent events.");
}

/**
 * Returns the panel of a Secret's values. They are requested only when the user asks, and removed
 * when they are hidden again.
 * @param {Ref} ref
 */
function secretPanel(ref) {
  const values = h("div");
  const toggle = h("button", { type: "button" }, "Show values");
  toggle.onclick = async () => {
    const isShown = values.hasChildNodes();
    render(toggle, isShown ? "Show values" : "Hide values");
    if (isShown) return render(values);
    try {
      const secret = await call("secret", ref);
      render(
        values,
        definitions(
          secret.values.map((entry) => [
            entry.binary ? `${entry.key} (base64)` : entry.key,
            h("pre", {}, entry.value),
          ]),
        ),
      );
    } catch (error) {
      render(values, failure(/** @type {Error} */ (error)));
    }
  };
  return panel("Data", h("div", {}, toggle), values);
}

/**
 * @param {Ref} ref
 * @param {AbortSignal} signal
 * @returns {import("./object.js").Tab}
 */
export function overviewTab(ref, signal) {
  const usage = h("div");
  const conditions = h("div");
  const side = h("div", { class: "stack" });
  const containers = h("div");
  const events = h("div", {}, note("Loading…"));
  const wide = h(
    "div",
    { class: "stack" },
    ref.resource === "secrets" && secretPanel(ref),
    containers,
    usage,
    conditions,
    panel("Events", events),
  );
  const nextEventsSignal = signalSequence(signal);
  const onEvents = (/** @type {{ events: ObjectEvent[] }} */ data) => render(events, eventTable(data.events));
  let uid = /** @type {string | undefined} */ (undefined);
  return {
    element: h("div", { class: "overview" }, wide, side),
    update: (details, relations) => {
      // Events are selected by UID, which changes if the object is recreated.
      if (details.uid !== uid) {
        uid = details.uid;
        watch("events", { ...ref, uid }, nextEventsSignal(), onEvents, showFailureIn(events));
      }
      render(containers, containersPanel(details.containers));
      if (details.hasUsage && !usage.hasChildNodes()) usage.append(usageCharts(ref, signal));
      render(conditions, conditionsPanel(details.conditions));
      render(
        side,
        relations && urlsPanel(relations),
        panel("Details", definitions([...details.facts, ["Age", ageOf(details.created)]])),
        relations && relatedPanel(relations),
        metadataPanel("Labels", details.labels),
        metadataPanel("Annotations", details.annotations),
      );
    },
  };
}
