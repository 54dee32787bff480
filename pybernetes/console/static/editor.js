// Edits an object's YAML. A change is applied only after its dry run was shown.

import { call } from "./connection.js";
import { ask } from "./dialog.js";
import { h, render } from "./dom.js";
import { note } from "./parts.js";

/** @import { Ref } from "./protocol.js" */

const PREVIEW = "Preview changes";

/** @param {{ diff: string[], warnings: string[] }} result */
function preview({ diff, warnings }) {
  const line = (/** @type {string} */ text) =>
    h(text[0] === "+" ? "ins" : text[0] === "-" ? "del" : "span", {}, `${text}\n`);
  return [
    warnings.map((text) => h("p", { class: "failure warning" }, text)),
    note(diff.length ? "The result of a dry run on the server:" : "The dry run changes nothing."),
    diff.length > 0 &&
      h("pre", { class: "diff", tabindex: 0, role: "group", "aria-label": "Changes" }, diff.map(line)),
  ];
}

/**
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
  /** @type {string | undefined} */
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
      if (text.value !== yaml) return "";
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
