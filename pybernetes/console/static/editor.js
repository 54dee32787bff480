// Edits an object's YAML. A change is applied only after its dry run was shown.

import { call } from "./connection.js";
import { ask } from "./dialog.js";
import { h, render } from "./dom.js";
import { note } from "./parts.js";

/** @import { Ref } from "./protocol.js" */

const PREVIEW = "Preview changes";

/** @param {string} text */
function diffLine(text) {
  if (text.startsWith("+")) return h("ins", {}, `${text}\n`);
  if (text.startsWith("-")) return h("del", {}, `${text}\n`);
  return h("span", {}, `${text}\n`);
}

/** @param {{ diff: string[], warnings: string[] }} result */
function preview({ diff, warnings }) {
  return [
    warnings.map((text) => h("p", { class: "failure warning" }, text)),
    note(diff.length ? "The result of a dry run on the server:" : "The dry run changes nothing."),
    diff.length > 0 &&
      h("pre", { class: "diff", tabindex: 0, role: "group", "aria-label": "Changes" }, diff.map(diffLine)),
  ];
}

/**
 * Opens the editor. Its button first shows a dry run, and then applies the same text.
 * @param {Ref} ref
 * @param {string} label
 */
export async function edit(ref, label) {
  const { yaml: original } = await call("source", ref);
  const text = h(
    "textarea",
    { "aria-label": "YAML", spellcheck: "false", autocapitalize: "off", wrap: "off" },
    original,
  );
  const result = h("div", { class: "stack", "aria-live": "polite" });
  /** @type {string | undefined} The YAML whose dry run is shown. */
  let previewed;
  const { dialog, submit, signal } = ask({
    title: `Edit ${label}`,
    body: [text, result],
    confirm: PREVIEW,
    perform: async () => {
      const yaml = text.value;
      const dryRun = yaml !== previewed;
      const saved = await call("save", { ...ref, original, yaml, dryRun });
      if (!dryRun) return `Saved ${label}.`;
      if (text.value !== yaml) return ""; // The user has typed during the dry run.
      render(result, preview(saved));
      if (saved.diff.length) {
        previewed = yaml;
        render(submit, "Apply");
      }
      return "";
    },
  });
  text.oninput = () => {
    previewed = undefined;
    render(submit, PREVIEW);
    render(result);
  };
  const keepChanges = (/** @type {Event} */ event) => text.value !== original && event.preventDefault();
  addEventListener("keydown", (event) => event.key === "Escape" && keepChanges(event), { signal });
  addEventListener("beforeunload", keepChanges, { signal });
  dialog.classList.add("wide");
}
