// A terminal's escape sequences in logs: colors and bold are kept, and all others are dropped.
// Each color becomes the nearest of the theme's, so that no log can make itself unreadable.

import { h } from "./dom.js";

/**
 * Matches an escape sequence or a control character. Its only group captures the parameters of a
 * sequence that sets the style, which is called SGR (Select Graphic Rendition).
 */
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

// xterm's palette has 16 named colors, then a cube of 6×6×6 colors, then grays.
const BRIGHT_BLACK = 8;
const CUBE_START = 16;
const GRAYS_START = 232;

/**
 * Returns text without its escape sequences.
 * @param {string} text
 */
export function stripEscapes(text) {
  return text.replace(ESCAPE, "");
}

/**
 * Returns the color in COLORS that has the same dominant components.
 * @param {number[]} rgb
 */
function nearestColor(rgb) {
  const middle = (Math.min(...rgb) + Math.max(...rgb)) / 2;
  let bits = 0;
  for (const [bit, value] of rgb.entries()) {
    if (value > middle) bits |= 1 << bit;
  }
  return COLORS[bits];
}

/** @param {number} index An index into xterm's palette. */
function paletteColor(index) {
  if (index === BRIGHT_BLACK || index >= GRAYS_START) return "gray";
  if (index < CUBE_START) return COLORS[index % COLORS.length];
  const rgb = [36, 6, 1].map((stride) => Math.floor((index - CUBE_START) / stride) % 6);
  return nearestColor(rgb);
}

/**
 * Returns how one SGR parameter changes the style.
 * @param {string} parameter A match of PARAMETER, such as "31;" or "38;5;208;".
 * @returns {Partial<typeof RESET>}
 */
function styleChange(parameter) {
  const [code, mode, ...values] = parameter.slice(0, -1).split(/[;:]/).map(Number);
  if (code === 0) return RESET;
  if (code === 1) return { weight: "bold" };
  if (code === 2) return { weight: "gray" }; // Faint.
  if (code === 22) return { weight: "" };

  // The codes 3x set the text's color and 4x the background. 9x and 10x are their bright forms.
  const tens = Math.floor(code / 10);
  const isForeground = tens === 3 || tens === 9;
  const isBackground = tens === 4 || tens === 10;
  if (!isForeground && !isBackground) return {};
  const isBright = tens >= 9;

  // The last digit is a named color, or 8 if a palette index or RGB follows, or 9 for the default.
  const digit = code % 10;
  let color = "";
  if (digit < 8) color = paletteColor(isBright ? BRIGHT_BLACK + digit : digit);
  if (digit === 8) color = mode === 5 ? paletteColor(values[0]) : nearestColor(values.slice(-3));
  return isForeground ? { color } : { background: color };
}

/** Returns a function that styles the successive lines of one log. A background colors the text. */
export function logStyler() {
  const style = { ...RESET };
  return (/** @type {string} */ line) => {
    /** @type {(string | Element)[]} */
    const parts = [];
    let rest = "";
    // `split` alternates text with ESCAPE's group, which is undefined for a sequence other than SGR.
    for (const [index, part] of line.split(ESCAPE).entries()) {
      if (part === undefined) continue;
      const isSgr = index % 2 === 1;
      if (isSgr) {
        for (const [parameter] of `${part};`.matchAll(PARAMETER)) {
          Object.assign(style, styleChange(parameter));
        }
      } else if (parts.length >= STYLED_PARTS_MAX) {
        rest += part;
      } else if (part) {
        const classes = `${style.color || style.background} ${style.weight}`.trim();
        parts.push(classes ? h("span", { class: classes }, part) : part);
      }
    }
    return [...parts, rest];
  };
}
