// Numbers, sizes and times for people.

import { words } from "./words.js";

const numbers = new Intl.NumberFormat(words.language);

export const count = (number) => numbers.format(Math.round(number ?? 0));

/** Few digits, as for what changes all the time. */
export function amount(number) {
  if (number === undefined || number === null || Number.isNaN(number)) return "–";
  return number < 10 && !Number.isInteger(number) ? number.toFixed(1) : count(number);
}

export function bytes(number) {
  const units = words.units.bytes;
  let [value, unit] = [number ?? 0, 0];
  while (value >= 1000 && unit < units.length - 1) [value, unit] = [value / 1000, unit + 1];
  return `${amount(value)} ${units[unit]}`;
}

// Carriers bill in decimal units.
export function billed(number) {
  if (number == null) return "–";
  const [unit, size] = number < 1e6 ? ["kB", 1e3] : number < 1e9 ? ["MB", 1e6] : ["GB", 1e9];
  return `${(number / size).toFixed(1)} ${unit}`;
}

export const bytesASecond = (number) => `${bytes(number)}/${words.units.second}`;

export function duration(seconds) {
  const { day, hour, minute, second } = words.units;
  for (const [size, unit] of [[86400, day], [3600, hour], [60, minute]]) {
    if (seconds >= size) return `${Math.floor(seconds / size)} ${unit}`;
  }
  return `${Math.max(0, Math.floor(seconds))} ${second}`;
}

/** How long ago something was. */
export const age = (time) => (time ? duration((Date.now() - Date.parse(time)) / 1000) : "–");

export const clock = (time) => (time ? new Date(time).toLocaleTimeString(words.language) : "–");

export const plural = (number, [one, many]) => `${count(number)} ${number === 1 ? one : many}`;

/** Renames the quoted commands in advice from a node, which names the program as it was started: `node` or `dunlin`. */
export const withDunlinCommands = (advice) => advice.replace(/'node (?=[a-z][^']*')/g, "'dunlin ");

/** A topic with its control characters and noncharacters written out, as in the log. */
export const escapedTopic = (topic) => topic.replace(/[\p{Cc}\p{Noncharacter_Code_Point}]/gu, (found) => `\\u{${found.codePointAt(0).toString(16)}}`);

/** A payload as a list shows it. */
export function payload(item) {
  if (item.payload !== undefined) return item.payload;
  if (item.payload_base64 === undefined) return "";
  const start = [...atob(item.payload_base64)].slice(0, 32);
  return `${words.binary} ${start.map((byte) => byte.charCodeAt(0).toString(16).padStart(2, "0")).join(" ")}`;
}
