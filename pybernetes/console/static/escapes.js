// A terminal's escape sequences in logs: colors and bold are kept, and all others are dropped.
// Each color becomes the nearest of the theme's, so that no log can make itself unreadable.

import { h } from "./dom.js";

/** The group has the parameters of a sequence that sets the style (SGR). */
const ESCAPE =
  // biome-ignore lint/suspicious/noControlCharactersInRegex: escape sequences start with ESC
  /\x1b(?:\[([\d;:]*)m|\[[0-?]*[ -/]*[@-~]?|[\]PX^_][^\x07\x1b\n]*\x07?|[ -/]*[0-~]?)|[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/g;
/** One SGR parameter, with the arguments of a color. */
const PARAMETER = /[345]8;5;\d*;|[345]8;2;(?:\d*;){3}|[\d:]*;/g;
/** In a terminal's order: the bits are red, green and blue. Black and white are the text's color. */
const COLORS = ["", "red", "green", "yellow", "blue", "magenta", "cyan", ""];
const RESET = { color: "", background: "", weight: "" };
/** Bounds the elements of a line; the rest of it is plain. */
const STYLED_PARTS_MAX = 50;

/** @param {string} text */
export function plain(text) {
  return text.replace(ESCAPE, "");
}

/** @param {number[]} rgb */
function nearest(rgb) {
  const middle = (Math.min(...rgb) + Math.max(...rgb)) / 2;
  return COLORS[rgb.reduce((bits, value, bit) => bits | (Number(value > middle) << bit), 0)];
}

/** @param {number} index Of xterm's palette: 16 named colors, a cube of 6×6×6, and grays. */
function indexed(index) {
  if (index === 8 || index >= 232) return "gray";
  return index < 16 ? COLORS[index % 8] : nearest([36, 6, 1].map((it) => Math.floor((index - 16) / it) % 6));
}

/**
 * @param {string} parameter
 * @returns {Partial<typeof RESET>}
 */
function changeOf(parameter) {
  const [code, mode, ...values] = parameter.slice(0, -1).split(/[;:]/).map(Number);
  const [tens, digit] = [Math.floor(code / 10), code % 10];
  if (code === 0) return RESET;
  if ([1, 2, 22].includes(code)) return { weight: { 1: "bold", 2: "gray" }[code] ?? "" };
  if (![3, 4, 9, 10].includes(tens)) return {};
  let color = digit < 8 ? indexed(tens < 9 ? digit : digit + 8) : "";
  if (digit === 8) color = mode === 5 ? indexed(values[0]) : nearest(values.slice(-3));
  return tens === 3 || tens === 9 ? { color } : { background: color };
}

/** Returns a function that styles the successive lines of one log. A background colors the text. */
export function logStyler() {
  const style = { ...RESET };
  return (/** @type {string} */ line) => {
    /** @type {(string | Element)[]} */
    const parts = [];
    let rest = "";
    for (const [index, part] of line.split(ESCAPE).entries()) {
      if (part === undefined) continue;
      const names = `${style.color || style.background} ${style.weight}`.trim();
      if (index % 2) for (const [it] of `${part};`.matchAll(PARAMETER)) Object.assign(style, changeOf(it));
      else if (parts.length >= STYLED_PARTS_MAX) rest += part;
      else if (part) parts.push(names ? h("span", { class: names }, part) : part);
    }
    return [...parts, rest];
  };
}
