// Elements that several views use.

import { find, h, render } from "./dom.js";
import { logStyler, stripEscapes } from "./escapes.js";
import { age, count } from "./format.js";
import { objectUrl } from "./urls.js";

/** @import { Child } from "./dom.js" */
/** @import { Finding, Named, State } from "./protocol.js" */

const NOTICE_MS = 5000;
/** @type {Record<State, string>} */
export const STATE_NAMES = {
  ok: "Healthy",
  busy: "In progress",
  idle: "Inactive",
  warning: "Warning",
  error: "Failing",
};

/** @param {State} state */
export function stateIcon(state) {
  return h("span", { class: `state ${state}`, role: "img", "aria-label": STATE_NAMES[state] });
}

/**
 * Returns a <time> with the age of a timestamp, which main.js keeps up to date; "" without one.
 * @param {string} since
 */
export function ageOf(since) {
  return since && h("time", { datetime: since, title: since }, age(since));
}

/** @param {string} text */
export function note(text) {
  return h("p", { class: "note" }, text);
}

/**
 * Returns a link to an application, which opens in a new tab; false unless the URL is HTTP or HTTPS.
 * @param {string} url
 */
export function externalLink(url) {
  return (
    /^https?:\/\//.test(url) && h("a", { class: "url", href: url, target: "_blank", rel: "noreferrer" }, url)
  );
}

/** @param {{ message: string }} error */
export function failure(error) {
  return h("p", { class: "failure", role: "alert" }, error.message);
}

/**
 * Returns an error handler that shows the error in place of a view's content.
 * @param {Element} content
 */
export function showFailureIn(content) {
  return (/** @type {{ message: string }} */ error) => render(content, failure(error));
}

/** @param {string[]} resources */
export function unreadableNote(resources) {
  return (
    resources.length > 0 && note(`Not included, because you may not list them: ${resources.join(", ")}.`)
  );
}

let noticeTimer = 0;

/**
 * Confirms an action for a few seconds.
 * @param {string} text
 */
export function notify(text) {
  render(find("#notice"), text);
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => render(find("#notice")), NOTICE_MS);
}

/**
 * @param {string} title
 * @param {Child[]} children
 */
export function panel(title, ...children) {
  return h("section", { class: "panel", "data-key": title }, h("h2", {}, title), ...children);
}

/**
 * A table that scrolls sideways on a narrow screen.
 * @param {string} label
 * @param {(string | Element)[]} columns Names, or header cells.
 * @param {Element[]} rows
 */
export function table(label, columns, rows) {
  const head = columns.map((column) =>
    column instanceof Element ? column : h("th", { scope: "col" }, column),
  );
  return h(
    "div",
    { class: "scroll", tabindex: 0, role: "group", "aria-label": label },
    h("table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, rows)),
  );
}

/**
 * @param {string} label
 * @param {string} value
 * @param {(text: string) => void} onSearch
 */
export function searchBox(label, value, onSearch) {
  const input = h("input", { type: "search", value, placeholder: label, "aria-label": label });
  input.setAttribute("aria-keyshortcuts", "/");
  input.oninput = () => onSearch(input.value);
  return input;
}

/**
 * @param {[string, string][]} choices Values and their labels.
 * @param {string} selected
 */
export function options(choices, selected) {
  return choices.map(([value, label]) =>
    h("option", { value, selected: value === selected, "data-key": value }, label),
  );
}

/** @param {Named} object */
function chainLink(object) {
  const link = h(
    "a",
    { href: objectUrl(object) },
    h("span", { class: "kind" }, object.kind),
    " ",
    object.name,
  );
  return h("li", {}, link);
}

/**
 * A diagnosis: the cause, the objects that lead to it, the evidence and the next step.
 * @param {Finding} finding
 */
export function findingCard(finding) {
  const { severity, reason, summary, chain, count: affected, evidence, log, next, alternatives } = finding;
  const [{ resource, namespace, name }] = chain;
  const scope = [
    namespace && `namespace ${namespace}`,
    affected > 1 && `${count(affected, "object")} affected`,
  ];
  return h(
    "article",
    { class: `finding ${severity}`, "data-key": `${resource}/${namespace}/${name}/${reason}` },
    h(
      "div",
      { class: "headline" },
      stateIcon(severity),
      h("h2", {}, reason),
      h("ol", { class: "chain" }, chain.map(chainLink)),
      h("span", { class: "note" }, scope.filter(Boolean).join(" · ")),
    ),
    h("p", { class: "summary" }, summary),
    evidence.length > 0 &&
      h(
        "ul",
        { class: "evidence" },
        evidence.map((line) => h("li", {}, stripEscapes(line))),
      ),
    log.length > 0 && h("pre", {}, logStyler()(log.join("\n"))),
    next && h("div", { class: "next" }, h("strong", {}, "Next step: "), withCode(next)),
    alternatives.map((step) => h("div", { class: "next" }, h("strong", {}, "Or: "), withCode(step))),
  );
}

/**
 * Marks up the command with which a next step may end. A script is long, and starts folded.
 * @param {string} text
 */
function withCode(text) {
  const start = text.search(/(?<=^|: )(kubectl|pybernetes|docker|echo|sh|sudo) /);
  if (start < 0) return [text];
  const code = h("code", {}, text.slice(start));
  const isScript = text.startsWith("sh ", start);
  return [
    text.slice(0, start),
    isScript ? h("details", {}, h("summary", {}, "Show the command"), code) : code,
  ];
}
