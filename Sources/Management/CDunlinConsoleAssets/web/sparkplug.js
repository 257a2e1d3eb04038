// Decodes Sparkplug B payloads. Field numbers and type codes are those of the Sparkplug 3.0 specification.

import { hex } from "./mqtt.js";
import { dataView, Protobuf } from "./protobuf.js";

const numericTypes = ["Int8", "Int16", "Int32", "Int64", "UInt8", "UInt16", "UInt32", "UInt64", "Float", "Double"];
const elementTypes = [...numericTypes, "Boolean", "String", "DateTime"];
const otherTypes = ["Text", "UUID", "DataSet", "Bytes", "File", "Template", "PropertySet", "PropertySetList"];
const types = [undefined, ...elementTypes, ...otherTypes, ...elementTypes.map((type) => `${type}Array`)];
/** The DataView getter for the elements of each array type. */
const getters = {
  Int8: "getInt8", Int16: "getInt16", Int32: "getInt32", Int64: "getBigInt64", UInt8: "getUint8", UInt16: "getUint16",
  UInt32: "getUint32", UInt64: "getBigUint64", Float: "getFloat32", Double: "getFloat64", DateTime: "getBigInt64",
};
const topicPattern = /^spBv1\.0\/([^/]+)\/[ND](BIRTH|DATA|DEATH|CMD)\/([^/]+(?:\/[^/]+)?)$/;
const [elementsMax, depthMax, nameMax, definitionsMax, birthBytesMax] = [100, 8, 500, 20000, 8 << 20];
export const sparkplugBytesMax = 1 << 20;

export const isSparkplug = (topic) => topicPattern.test(topic);

function timeText(milliseconds) {
  const date = new Date(Number(milliseconds));
  return Number.isNaN(date.getTime()) ? String(milliseconds) : date.toISOString();
}

/** The shortest decimal that stands for a 32-bit float: 21.7 instead of 21.700000762939453. */
function shortestFloat(value) {
  for (let digits = 1; digits <= 9; digits++) {
    const rounded = Number(value.toPrecision(digits));
    if (Math.fround(rounded) === value) return rounded;
  }
  return value;
}

/** Metrics, parameters, properties and cells have the same six value fields, starting at `first`. */
function scalar(message, first, type) {
  const integer = message.integer(first) ?? message.integer(first + 1);
  if (integer !== undefined) {
    if (type === "DateTime") return timeText(BigInt.asIntN(64, integer));
    const bits = type?.match(/^Int(\d+)$/)?.[1];
    return bits ? BigInt.asIntN(Number(bits), integer) : integer;
  }
  const float = message.float(first + 2);
  if (float !== undefined) return shortestFloat(float);
  return message.double(first + 3) ?? message.boolean(first + 4) ?? message.string(first + 5) ?? null;
}

function arrayText(bytes, type) {
  const list = (length, element) => {
    const shown = Array.from({ length: Math.min(length, elementsMax) }, (_, index) => element(index));
    return `[${shown.join(", ")}${length > elementsMax ? `, … ${length - elementsMax} more` : ""}]`;
  };
  if (type === "String") {
    const strings = new TextDecoder().decode(bytes).split("\0");
    if (strings.at(-1) === "") strings.pop();
    return list(strings.length, (index) => JSON.stringify(strings[index]));
  }
  const view = dataView(bytes);
  if (type === "Boolean") {
    const length = bytes.length < 4 ? Infinity : view.getUint32(0, true);
    if (length > (bytes.length - 4) * 8) return bytesText(bytes);
    return list(length, (index) => Boolean(bytes[4 + (index >> 3)] & (128 >> (index & 7))));
  }
  const size = getters[type].match(/\d+/)[0] / 8;
  if (bytes.length % size !== 0) return bytesText(bytes);
  const format = { Float: shortestFloat, DateTime: timeText }[type] ?? String;
  return list(bytes.length / size, (index) => format(view[getters[type]](index * size, true)));
}

const bytesText = (bytes) => `0x${hex(bytes.subarray(0, elementsMax))}${bytes.length > elementsMax ? `… (${bytes.length} bytes)` : ""}`;

const propertyTexts = (pairs) => pairs.map(([key, value]) => `${key}: ${value}`);

/** A property set as pairs of key and value. */
function propertyPairs(set, depth = 0) {
  if (!set) return [];
  const keys = set.strings(1);
  const nested = (inner) => `{${depth < depthMax ? propertyTexts(propertyPairs(inner, depth + 1)).join(", ") : "…"}}`;
  return Array.from(set.messages(2), (value, index) => {
    const [one, many] = [value.message(9), value.message(10)];
    if (many) return [keys[index], `[${Array.from(many.messages(1), nested).join(", ")}]`];
    return [keys[index], one ? nested(one) : scalar(value, 3, types[value.number(1)])];
  });
}

function* dataSetRows(dataSet, name) {
  const [columns, codes] = [dataSet.strings(2, nameMax), dataSet.codes(3)];
  let index = 0;
  for (const row of dataSet.messages(4)) {
    for (const [column, cell] of [...row.messages(1)].entries()) {
      const type = types[codes[column]];
      yield { name: `${name}[${index}].${columns[column] ?? column}`, type, value: scalar(cell, 1, type) };
    }
    index += 1;
  }
}

function* templateRows(template, name, definitions, depth) {
  for (const parameter of template.messages(3)) {
    const type = types[parameter.number(2)];
    yield { name: `${name}(${parameter.string(1) ?? ""})`, type, value: scalar(parameter, 3, type), notes: ["parameter"] };
  }
  yield* metricRows(template, definitions, `${name}/`, depth + 1);
}

/** One row for each metric, template member and data set cell. `definitions` are keyed by alias and by name. */
function* metricRows(parent, definitions, prefix = "", depth = 0) {
  for (const metric of parent.messages(2)) {
    const [ownName, alias, time, metadata] = [metric.string(1, nameMax), metric.integer(2), metric.integer(3), metric.message(8)];
    const known = definitions?.get(ownName ? prefix + ownName : alias);
    const name = known?.name ?? prefix + (ownName || (alias === undefined ? "unnamed" : `alias ${alias}`));
    const type = types[metric.number(4)] ?? known?.type;
    const [bytes, dataSet, template] = [metric.bytes(16), metric.message(17), metric.message(18)];
    const properties = propertyPairs(metric.message(9));
    const unit = properties.find(([key]) => key === "engUnit")?.[1]?.toString() ?? known?.unit;
    const notes = [
      metric.boolean(5) && "historical",
      metric.boolean(6) && "transient",
      template && depth >= depthMax && "members are nested too deeply to show",
      // The file name, content type and description.
      ...[5, 2, 8].map((number) => metadata?.string(number)),
      ...propertyTexts(properties.filter(([key]) => key !== "engUnit")),
    ].filter(Boolean);
    let value;
    if (metric.boolean(7)) value = null;
    else if (bytes) value = type?.endsWith("Array") ? arrayText(bytes, type.replace("Array", "")) : bytesText(bytes);
    else if (dataSet) value = dataSet.strings(2).join(", ");
    else if (template) value = [template.boolean(5) ? "definition" : template.string(4), template.string(1)].filter(Boolean).join(" ");
    else value = scalar(metric, 10, type);
    yield { name, alias, type, unit, value, notes, time: time === undefined ? undefined : timeText(time), needsBirth: !known && !(ownName && type) };
    if (dataSet) yield* dataSetRows(dataSet, name);
    if (template && depth < depthMax) yield* templateRows(template, name, definitions, depth);
  }
}

/** The latest birth of each edge node and device, oldest first. */
const births = new Map();
/** The order in which payloads arrived: a birth can reassign aliases, so it must not be applied to earlier messages. */
const arrivals = new WeakMap();
let [arrivalCount, birthBytes] = [0, 0];
let lastGap = 0;

/** Records that births may be missed from now on. */
export const noteGap = () => (lastGap = arrivalCount);

/** Returns at most `limit` metrics with the payload's own fields, or undefined if this is not Sparkplug B. */
export function decodeSparkplug(topic, payload, limit) {
  const [, group, kind, source] = topic.match(topicPattern) ?? [];
  if (!kind || payload.length > sparkplugBytesMax) return undefined;
  let birth = births.get(`${group}/${source}`);
  if (kind === "BIRTH" || arrivals.get(payload) < birth?.since) birth = undefined;
  try {
    const [message, metrics] = [new Protobuf(payload), []];
    for (const row of metricRows(message, birth?.definitions)) if (metrics.push(row) > limit) break;
    const [time, sequence, body] = [message.integer(1), message.integer(3), message.bytes(5)];
    if (metrics.length === 0 && (time ?? sequence ?? body) === undefined) return undefined;
    return {
      metrics: metrics.slice(0, limit),
      isPartial: metrics.length > limit,
      time: time === undefined ? undefined : timeText(time),
      sequence,
      uuid: message.string(4),
      body: body && bytesText(body),
      birthTime: birth?.time,
      isBirthUncertain: birth?.arrival <= lastGap,
    };
  } catch {
    return undefined;
  }
}

/** Changes whenever a birth gives the aliases on a topic a new meaning. */
export function birthVersion(topic) {
  const [, group, kind, source] = topic.match(topicPattern) ?? [];
  return kind && kind !== "BIRTH" ? births.get(`${group}/${source}`)?.since : undefined;
}

function forgetBirth(key) {
  birthBytes -= births.get(key)?.size ?? 0;
  births.delete(key);
}

/** Takes every message in order of arrival, and remembers the names, types and units that births declare. */
export function noteBirth(topic, payload) {
  const [, group, kind, source] = topic.match(topicPattern) ?? [];
  if (!kind) return;
  arrivals.set(payload, ++arrivalCount);
  if (kind !== "BIRTH") return;
  const [key, definitions] = [`${group}/${source}`, new Map()];
  const entryOverhead = 150;
  let size = topic.length + 2 * entryOverhead;
  for (const { name, alias, type, unit } of decodeSparkplug(topic, payload, definitionsMax)?.metrics ?? []) {
    const definition = { name, type, unit };
    definitions.set(name, definition);
    if (alias !== undefined) definitions.set(alias, definition);
    size += name.length + (unit?.length ?? 0) + entryOverhead;
  }
  const previous = births.get(key);
  const isKept = ([id, old]) => ["name", "type", "unit"].every((part) => definitions.get(id)?.[part] === old[part]);
  const since = previous && [...previous.definitions].every(isKept) ? previous.since : arrivalCount;
  forgetBirth(key);
  births.set(key, { definitions, size, since, arrival: arrivalCount, time: Date.now() });
  birthBytes += size;
  while (birthBytes > birthBytesMax) forgetBirth(births.keys().next().value);
}
