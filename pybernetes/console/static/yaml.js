// Highlights YAML as the console writes it: in block style, without comments, anchors or tags.

import { h } from "./dom.js";

/** Longer text stays plain, because each update of an object compares all elements. */
const CHARACTERS_MAX = 200_000;
/** The indentation with its dashes, a key, its colon, and a value. */
const LINE = /^((?: |[-?:] )*)(?:("(?:[^"\\]|\\.)*"|'(?:[^']|'')*'|[^"'].*?)(: |:$))?(.*)$/s;
const NOT_A_STRING = /^(true|false|null|\{\}|\[\]|-?\d+(\.\d+(e[-+]\d+)?)?)$/;

/**
 * Returns YAML as colored spans, or as plain text if it is too long.
 * @param {string} yaml
 */
export function highlightYaml(yaml) {
  if (yaml.length > CHARACTERS_MAX) return yaml;
  const span = (/** @type {string} */ color, /** @type {string} */ text) =>
    text && h("span", { class: color }, text);
  /** Lines that are indented this far continue a string. */
  let stringIndent = Infinity;
  return yaml.split("\n").flatMap((line, index) => {
    const newline = index > 0 ? "\n" : "";
    const leadingSpaces = line.search(/[^ ]|$/);
    if (!line || leadingSpaces >= stringIndent) return [newline, span("green", line)];
    const [, indent, key, colon, value] = line.match(LINE) ?? [];
    const continuationIndent = key ? indent.length + 1 : indent.length;
    stringIndent = value ? continuationIndent : Infinity;
    const color = NOT_A_STRING.test(value) ? "magenta" : "green";
    return [newline + indent, span("blue", key), colon, span(color, value)];
  });
}
