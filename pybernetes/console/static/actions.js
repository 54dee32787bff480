// The buttons of an object page, and what each asks and does.

import { call } from "./connection.js";
import { ask } from "./dialog.js";
import { h, render } from "./dom.js";
import { edit } from "./editor.js";
import { count } from "./format.js";
import { ageOf, note, notify } from "./parts.js";

/** @import { Action, Details, Ref, Revision } from "./protocol.js" */
/**
 * Runs when an action's button is clicked. `label` names the object, such as "Deployment web".
 * @typedef {(ref: Ref, label: string, details: Details) => void | Promise<void>} Handler
 */

const REPLICAS_MAX = 2 ** 31 - 1;

/** @type {Handler} */
function scale(ref, label, { replicas }) {
  const input = h("input", {
    type: "number",
    min: 0,
    max: REPLICAS_MAX,
    required: true,
    value: replicas ?? 1,
  });
  ask({
    title: `Scale ${label}`,
    body: h("label", {}, "Replicas ", input),
    confirm: "Scale",
    perform: async () => {
      await call("scale", { ...ref, replicas: input.valueAsNumber });
      return `Scaled ${label} to ${count(input.valueAsNumber, "replica")}.`;
    },
  });
  input.select();
}

/** @type {Handler} */
function restart(ref, label) {
  ask({
    title: `Restart ${label}?`,
    body: h("p", {}, "All of its pods are replaced, following its update strategy."),
    confirm: "Restart",
    isDestructive: true,
    perform: () => call("restart", ref).then(() => `Restarting ${label}.`),
  });
}

/**
 * @param {Revision} revision
 * @param {boolean} checked
 */
function revisionChoice({ revision, current, created, images, cause }, checked) {
  return h(
    "label",
    { class: "choice" },
    h("input", {
      type: "radio",
      name: "revision",
      value: revision,
      required: true,
      checked,
      disabled: current,
    }),
    h(
      "span",
      {},
      h("strong", {}, `Revision ${revision}`),
      current && " (current)",
      ", created ",
      ageOf(created),
      " ago",
    ),
    h("span", { class: "note" }, [images.join(", "), cause].filter(Boolean).join(" · ")),
  );
}

/** @type {Handler} */
async function rollback(ref, label) {
  const { revisions } = await call("revisions", ref);
  const previous = revisions.find((revision) => !revision.current);
  if (!previous) return notify(`${label} has no earlier revision.`);
  const choices = h(
    "div",
    { class: "stack", role: "radiogroup", "aria-label": "Revision" },
    revisions.map((revision) => revisionChoice(revision, revision === previous)),
  );
  ask({
    title: `Roll back ${label}?`,
    body: choices,
    confirm: "Roll back",
    isDestructive: true,
    perform: async () => {
      const revision = Number(choices.querySelector(":checked")?.getAttribute("value"));
      await call("rollback", { ...ref, revision });
      return `Rolling back ${label} to revision ${revision}.`;
    },
  });
}

/**
 * Returns the handler that cordons or uncordons a node, without asking first.
 * @param {boolean} unschedulable
 * @returns {Handler}
 */
function cordon(unschedulable) {
  return async (ref, label) => {
    await call("cordon", { ...ref, unschedulable });
    notify(`${unschedulable ? "Cordoned" : "Uncordoned"} ${label}.`);
  };
}

/** @type {Handler} */
function drain(ref, label) {
  const force = h("input", { type: "checkbox" });
  const progress = h("div", { role: "status" });
  /** @param {import("./protocol.js").Calls["drain"][1]} state */
  const onProgress = ({ total, remaining, blocked }) =>
    render(
      progress,
      h("progress", { value: total - remaining, max: total || 1, "aria-label": "Evicted pods" }),
      note(`${remaining} of ${count(total, "pod")} left. Cancel stops evicting; the node stays cordoned.`),
      h(
        "ul",
        { class: "evidence" },
        blocked.map((reason) => h("li", {}, reason)),
      ),
    );
  ask({
    title: `Drain ${label}?`,
    body: [
      h(
        "p",
        {},
        "The node is cordoned and its pods are evicted, within their PodDisruptionBudgets. DaemonSet pods stay.",
      ),
      h("label", {}, force, " Also evict pods that have no controller, or data in emptyDir volumes"),
      progress,
    ],
    confirm: "Drain",
    isDestructive: true,
    perform: (signal) =>
      call("drain", { ...ref, force: force.checked }, { signal, onProgress }).then(() => `Drained ${label}.`),
  });
}

/** @type {Handler} */
function remove(ref, label) {
  const scope = ref.namespace && `It is in namespace ${ref.namespace}. `;
  const consequence = {
    namespaces: "Everything in it is deleted too.",
    "customresourcedefinitions.apiextensions.k8s.io": "All of its custom resources are deleted too.",
  }[ref.resource];
  ask({
    title: `Delete ${label}?`,
    body: h(
      "p",
      {},
      scope,
      consequence ?? "Objects that it owns are deleted too.",
      " This cannot be undone.",
    ),
    confirm: "Delete",
    isDestructive: true,
    perform: () => call("delete", ref).then(() => `Deleting ${label}.`),
  });
}

/** @type {Record<Action, [string, Handler]>} */
const ACTIONS = {
  scale: ["Scale", scale],
  restart: ["Restart", restart],
  rollback: ["Roll back", rollback],
  cordon: ["Cordon", cordon(true)],
  uncordon: ["Uncordon", cordon(false)],
  drain: ["Drain", drain],
  edit: ["Edit YAML", edit],
  delete: ["Delete", remove],
};

/**
 * Returns a button for each action that the server offers for an object.
 * @param {Details} details
 */
export function actionButtons(details) {
  const { resource, namespace, name, kind } = details;
  return details.actions.map((action) => {
    const [text, handler] = ACTIONS[action];
    const onclick = async () => {
      try {
        await handler({ resource, namespace, name }, `${kind} ${name}`, details);
      } catch (error) {
        notify(/** @type {Error} */ (error).message);
      }
    };
    return h("button", { type: "button", class: action === "delete" && "bad", onclick }, text);
  });
}
