// Renders a payload: formatted, as a hex dump, or as its difference from another.

import { h, table, wrappable } from "./dom.js";
import { bytes, clock, count } from "./format.js";
import { decode, shorten, spacedHex } from "./payload.js";
import { isSparkplug, sparkplugBytesMax } from "./sparkplug.js";

const [dumpBytesMax, textMax, cellMax, changesMax] = [4096, 16384, 1000, 200];
const texts = {
  value: "Value",
  empty: "The payload is empty.",
  partial: "The payload is too large to show in full. Download it to see the rest.",
  truncated: "Only the start of this message was kept, to limit memory. The next one is shown in full.",
  notComparable: "These messages cannot be compared, because one of them was not kept in full.",
  dumped: (size) => `Showing the first ${count(dumpBytesMax)} of ${count(size)} bytes.`,
  notSparkplug: "This is a Sparkplug B topic, but the payload is not valid Sparkplug B.",
  largeSparkplug: "The payload is too large to decode as Sparkplug B.",
  noBirth: "Metric names and types appear after the device's next birth message. Without a type, integers are shown unsigned.",
  oldBirth: "Live updates were interrupted after the last birth message, so metric names and types may be out of date.",
  metrics: "Sparkplug B metrics",
  noMetrics: "This message has no metrics.",
  difference: "Difference",
  identical: "The payloads are identical.",
  sameFields: "The payloads differ, but the values that were compared are equal.",
  partlyCompared: "The payloads are large, so only their first fields were compared.",
  changes: (all) => `Showing the first ${changesMax} of ${count(all)} changes.`,
  changedBytes: (changed, before, after) => `Changed bytes: ${count(changed)}.${before === after ? "" : ` The size went from ${bytes(before)} to ${bytes(after)}.`}`,
};

export const hint = (text) => h("p", { class: "weak small payload-hint" }, text);

/** The tree sets `size` on a message whose properties and remaining payload it has discarded. */
export const isTruncated = ({ size }) => size !== undefined;

export const truncationHint = (message) => isTruncated(message) && hint(texts.truncated);

export const fieldLabel = (path) => path || texts.value;

const nameCell = (name, ...rest) => h("div", { class: "payload-name" }, wrappable(name), rest);

/** Labelled values on one line. Undefined values are left out. */
export function details(pairs) {
  const given = pairs.filter(([, value]) => value !== undefined);
  const item = ([label, value]) => h("span", {}, h("span", { class: "weak" }, `${label} `), shorten(String(value), cellMax));
  return given.length > 0 && h("p", { class: "payload-details" }, given.map(item));
}

/** Offsets, bytes and characters, `width` bytes to a line. Bytes that differ from `other` are marked. */
export function hexDump(payload, width, other) {
  if (payload.length === 0) return hint(texts.empty);
  const lines = [];
  for (let offset = 0; offset < Math.min(payload.length, dumpBytesMax); offset += width) {
    const part = payload.subarray(offset, offset + width);
    const mark = (pair, index) => [part[index] === other[offset + index] ? pair : h("mark", {}, pair), " "];
    const characters = String.fromCharCode(...part).replace(/[^ -~]/g, ".");
    lines.push(
      h("span", { class: "weak" }, `${offset.toString(16).padStart(4, "0")} `),
      other ? spacedHex(part).split(" ").map(mark) : `${spacedHex(part)} `,
      h("span", { class: "weak" }, `${"   ".repeat(width - part.length)}${characters}\n`)
    );
  }
  return [payload.length > dumpBytesMax && hint(texts.dumped(payload.length)), h("pre", { class: "payload-code payload-hex" }, lines)];
}

function jsonView({ lines }, previous) {
  const line = ({ indent, key, token, type, path, comma }) => {
    const hasChanged = previous?.format === "json" && path !== undefined && previous.fields.get(path)?.text !== token;
    const value = type ? h(hasChanged ? "mark" : "span", { class: `json-${type}` }, token) : token;
    return [`${"  ".repeat(indent)}${key ? `${key}: ` : ""}`, value, comma ? ",\n" : "\n"];
  };
  return h("pre", { class: "payload-code" }, lines.map(line));
}

function sparkplugView({ metrics, time, sequence, uuid, body, birthTime, isBirthUncertain }) {
  const notes = (metric) => {
    const all = [...(metric.notes ?? []), metric.time !== time && metric.time].filter(Boolean);
    return all.length > 0 && h("div", { class: "weak small" }, shorten(all.join(" · "), cellMax));
  };
  const value = ({ value, unit }) => h("span", { class: "mono" }, shorten(String(value), cellMax), unit && h("span", { class: "weak" }, ` ${shorten(unit, 40)}`));
  const columns = [
    ["Metric", (metric) => nameCell(metric.name, " ", notes(metric))],
    [texts.value, value],
    ["Type", ({ type }) => type ?? "–", "short"],
    metrics.some(({ alias }) => alias !== undefined) && ["Alias", ({ alias }) => String(alias ?? "–"), "number"],
  ];
  return [
    metrics.some(({ needsBirth }) => needsBirth) && h("p", { class: "note info" }, texts.noBirth),
    isBirthUncertain && hint(texts.oldBirth),
    details([["Timestamp", time], ["Sequence", sequence], ["UUID", uuid], ["Body", body], ["Birth received", birthTime && clock(birthTime)]]),
    table(texts.metrics, columns.filter(Boolean), metrics, texts.noMetrics),
  ];
}

/** The payload in its own format. JSON values that differ from the `previous` message are marked. */
export function valueView(message, decoded, previous, width) {
  const { topic, payload } = message;
  const { format, text, isPartial } = decoded;
  if (format === "empty") return hint(texts.empty);
  const views = {
    sparkplug: () => sparkplugView(decoded.sparkplug),
    json: () => jsonView(decoded, previous && decode(previous)),
    binary: () => hexDump(payload, width),
    text: () => h("pre", { class: `payload-code${text.length <= 24 ? " payload-scalar" : ""}` }, shorten(text, textMax)),
  };
  if (isTruncated(message)) return [hint(texts.truncated), views[format]()];
  return [
    format !== "sparkplug" && isSparkplug(topic) && hint(payload.length > sparkplugBytesMax ? texts.largeSparkplug : texts.notSparkplug),
    (format === "text" ? text.length > textMax : isPartial) && hint(texts.partial),
    views[format](),
  ];
}

/** The signed step between two decimals, computed exactly. */
function step(before, after) {
  const parts = [before, after].map(({ text }) => text.trim().match(/^(-?\d{1,40})(?:\.(\d{1,40}))?$/));
  if (parts.includes(null)) return "changed";
  const places = Math.max(...parts.map(([, , fraction = ""]) => fraction.length));
  const [from, to] = parts.map(([, whole, fraction = ""]) => BigInt(whole + fraction.padEnd(places, "0")));
  const digits = String(to < from ? from - to : to - from).padStart(places + 1, "0");
  return (to < from ? "−" : "+") + (places > 0 ? `${digits.slice(0, -places)}.${digits.slice(-places)}` : digits);
}

function byteDifference(before, after, changed, width) {
  return [
    hint(texts.changedBytes(changed, before.length, after.length)),
    [h("h3", {}, "Before"), hexDump(before, width, after)],
    [h("h3", {}, "After"), hexDump(after, width, before)],
  ];
}

/** What changed from the `older` to the `newer` message: field by field, or byte by byte for binary data. */
export function differenceView(older, newer, width) {
  if (isTruncated(older) || isTruncated(newer)) return hint(texts.notComparable);
  let changedBytes = 0;
  for (let index = Math.max(older.payload.length, newer.payload.length); index-- > 0; ) {
    if (older.payload[index] !== newer.payload[index]) changedBytes += 1;
  }
  if (changedBytes === 0) return hint(texts.identical);
  const [old, now] = [decode(older), decode(newer)];
  if (old.format === "binary" || now.format === "binary") return byteDifference(older.payload, newer.payload, changedBytes, width);
  const changes = [...new Set([...now.fields.keys(), ...old.fields.keys()])]
    .map((path) => ({ path, before: old.fields.get(path), after: now.fields.get(path) }))
    .filter(({ before, after }) => before?.text !== after?.text);
  // Sparkplug reports by exception, so a metric that is absent still exists.
  const [added, removed] = now.format === "sparkplug" ? ["reported", "not reported"] : ["added", "removed"];
  const cell = (tag, field) => (field ? h(tag, { class: "mono" }, shorten(field.text, cellMax)) : "–");
  const columns = [
    ["Field", ({ path }) => nameCell(fieldLabel(path))],
    ["Before", ({ before }) => cell("del", before)],
    ["After", ({ after }) => cell("ins", after)],
    ["Change", ({ before, after }) => (before && after ? step(before, after) : after ? added : removed), "number"],
  ];
  return [
    (old.isPartial || now.isPartial) && hint(texts.partlyCompared),
    changes.length > changesMax && hint(texts.changes(changes.length)),
    table(texts.difference, columns, changes.slice(0, changesMax), texts.sameFields),
  ];
}
