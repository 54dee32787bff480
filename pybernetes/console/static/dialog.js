// A modal dialog that asks before an action, and shows its error.

import { h, render } from "./dom.js";
import { failure, notify } from "./parts.js";

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {import("./dom.js").Child} body
 * @property {string} confirm The label of the button.
 * @property {boolean} [isDestructive]
 * @property {(signal: AbortSignal) => Promise<string>} perform Returns the confirmation to show,
 *   or nothing to keep the dialog open. Closing the dialog aborts the signal.
 */

/**
 * Opens a dialog. Returns it, its submit button, and a signal that aborts when it closes.
 * @param {Question} question
 */
export function ask({ title, body, confirm, isDestructive, perform }) {
  const closed = new AbortController();
  const error = h("div");
  const submit = h("button", { type: "submit", class: isDestructive ? "danger" : "primary" }, confirm);
  const cancel = h("button", { type: "button", autofocus: isDestructive }, "Cancel");
  const buttons = h("div", { class: "toolbar end" }, cancel, submit);
  const form = h("form", { class: "stack" }, h("h2", { id: "question" }, title), body, error, buttons);
  const dialog = h("dialog", { "aria-labelledby": "question" }, form);
  cancel.onclick = () => dialog.close();
  dialog.onclose = () => {
    closed.abort();
    dialog.remove();
  };
  form.onsubmit = async (event) => {
    event.preventDefault();
    if (submit.ariaDisabled) return;
    submit.ariaDisabled = "true"; // A disabled button would lose the focus.
    render(error);
    try {
      const confirmation = await perform(closed.signal);
      if (!confirmation) return;
      dialog.close();
      notify(confirmation);
    } catch (cause) {
      render(error, failure(/** @type {Error} */ (cause)));
    } finally {
      submit.ariaDisabled = null;
    }
  };
  document.body.append(dialog);
  dialog.showModal();
  return { dialog, submit, signal: closed.signal };
}
