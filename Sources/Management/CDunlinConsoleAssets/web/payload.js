// Recognizes the format of a payload and extracts its fields.

import { bytes } from "./format.js";
import { isJSON, jsonLines } from "./json.js";
import { hex, textOf } from "./mqtt.js";
import { decodeSparkplug } from "./sparkplug.js";

const [textBytesMax, linesMax, metricsMax, previewMax] = [256 << 10, 2000, 1000, 160];
const decimalPattern = /^[-+]?(\d+(\.\d*)?|\.\d+)(e[-+]?\d+)?$/i;

export const shorten = (text, length) => (text.length > length ? `${text.slice(0, length - 1)}…` : text);

export const spacedHex = (part) => hex(part).replace(/..(?!$)/g, "$& ");

/** Undefined for binary data, which is often valid UTF-8 but then has control characters. */
export function printableText(payload, limit) {
  const text = textOf(payload, limit);
  return text === undefined || /[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(text) ? undefined : text;
}

/** The value to plot for a text, if it has one. */
function numberOf(text) {
  if (text === "true" || text === "false") return Number(text === "true");
  return text.length < 100 && decimalPattern.test(text) && Number.isFinite(Number(text)) ? Number(text) : undefined;
}

/** One line for a list. `size` is the full length if `payload` is only the start. */
export function preview(topic, payload, size = payload.length) {
  if (size === 0) return "(empty)";
  const isWhole = size === payload.length;
  const sparkplug = isWhole && decodeSparkplug(topic, payload, 8);
  if (sparkplug) {
    const parts = sparkplug.metrics.map(({ name, value }) => `${name}: ${value}`).concat(sparkplug.isPartial ? "…" : []);
    return shorten(parts.join(", ") || "Sparkplug B, no metrics", previewMax);
  }
  // A limit below the length tolerates a character that was cut in two.
  const limit = Math.min(1024, isWhole ? size : payload.length - 1);
  const text = printableText(payload, limit);
  if (text === undefined) return `${spacedHex(payload.subarray(0, 12))}${size > 12 ? " …" : ""} (binary, ${bytes(size)})`;
  return shorten(text.replace(/\s+/g, " ") + (size > limit ? "…" : ""), previewMax);
}

/** Previews an item of an API list, which has only the start of the payload, and none without the permission to read it. */
export function listedPreview({ topic, payload, payload_base64: base64, payload_size: size }) {
  if (payload !== undefined) return preview(topic, new TextEncoder().encode(payload), size);
  return base64 === undefined ? "" : preview(topic, Uint8Array.from(atob(base64), (character) => character.charCodeAt(0)), size);
}

/**
 * Returns { format, fields, isPartial } and, depending on the format, `text`, `lines` or `sparkplug`.
 * `fields` maps each path to { text, number, unit }; a plain value has the path "". Binary data has no fields.
 */
export function decode({ topic, payload, properties, size = payload.length }) {
  const fields = new Map();
  if (payload.length === 0) return { format: "empty", fields };
  const isWhole = size === payload.length;
  const sparkplug = isWhole && decodeSparkplug(topic, payload, metricsMax);
  if (sparkplug) {
    for (const { name, value, unit, notes } of sparkplug.metrics) {
      // Plots use the time of arrival, which would misplace a historical value.
      if (notes?.[0] === "historical") fields.set(`${name} (historical)`, { text: String(value) });
      else fields.set(name, { text: String(value), number: typeof value === "string" ? undefined : numberOf(String(value)), unit });
    }
    return { format: "sparkplug", fields, sparkplug, isPartial: sparkplug.isPartial };
  }
  const isDeclaredBinary = properties?.contentType && /octet-stream|protobuf|cbor|msgpack/i.test(textOf(properties.contentType));
  const text = isDeclaredBinary ? undefined : printableText(payload, isWhole ? textBytesMax : payload.length - 1);
  if (text === undefined) return { format: "binary", fields };
  const isCut = !isWhole || payload.length > textBytesMax;
  if (!isCut && /^\s*[{["]/.test(text) && isJSON(text)) {
    const { lines, isPartial } = jsonLines(text, linesMax);
    for (const { path, token, type } of lines) {
      if (path !== undefined) fields.set(path, { text: token, number: numberOf(type === "string" ? token.slice(1, -1) : token) });
    }
    return { format: "json", fields, text, lines, isPartial };
  }
  const lines = text.trimEnd().split("\n", linesMax + 1);
  if (lines.length === 1) fields.set("", { text, number: numberOf(text.trim()) });
  else for (const [index, line] of lines.entries()) fields.set(`Line ${index + 1}`, { text: line });
  return { format: "text", fields, text, isPartial: isCut || lines.length > linesMax };
}
