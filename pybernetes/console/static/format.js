// Formats ages and amounts.

/** @type {[string, number][]} */
const AGE_UNITS = [
  ["d", 86400],
  ["h", 3600],
  ["m", 60],
];

/**
 * Formats the time since a timestamp in the largest unit that fits twice: "90s", "2m", "47h".
 * @param {string} since RFC 3339, or empty.
 */
export function age(since) {
  if (!since) return "";
  const seconds = Math.max(0, (Date.now() - Date.parse(since)) / 1000);
  const [unit, length] = AGE_UNITS.find(([, unitSeconds]) => seconds >= 2 * unitSeconds) ?? ["s", 1];
  return `${Math.floor(seconds / length)}${unit}`;
}

/** @param {number} value */
export function number(value) {
  return value.toLocaleString("en", { maximumFractionDigits: 1 });
}

/**
 * Formats an amount with its noun: "1 pod", "2 pods".
 * @param {number} value
 * @param {string} noun
 */
export function count(value, noun) {
  return `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** @param {number} value */
export function cores(value) {
  return value < 1 ? `${number(value * 1000)}m` : count(value, "core");
}

/** @param {number} value */
export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(value, 1)) / 10));
  return `${number(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}
