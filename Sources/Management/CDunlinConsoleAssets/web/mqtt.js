// A client of MQTT 5, as far as this page needs it. It speaks to the broker by the port that the page is from.

import { token } from "./api.js";
import { words } from "./words.js";

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** Lengths of the properties' values, by their identifiers; "text", "pair" and "number" say theirs themselves. */
const kinds = {
  1: 1, 2: 4, 3: "text", 8: "text", 9: "text", 11: "number", 17: 4, 18: "text", 19: 2, 21: "text", 22: "text", 23: 1,
  24: 4, 25: 1, 26: "text", 28: "text", 31: "text", 33: 2, 34: 2, 35: 2, 36: 1, 37: 1, 38: "pair", 39: 4, 40: 1, 41: 1, 42: 1,
};

/** The identifiers of a message's properties that go from the sender to the receivers. */
const identifiers = { utf8: 1, expiry: 2, contentType: 3, responseTopic: 8, correlation: 9, userProperties: 38 };

/** The name and the password that the broker has last accepted, for all views. They are never stored. */
export const account = {};

function failure(code) {
  const text = code === undefined ? words.mqtt.lost : (words.mqtt.reasons[code] ?? words.mqtt.other(code.toString(16)));
  const isTemporary = [undefined, 0x88, 0x89, 0x8b, 0x8d, 0x9c].includes(code);
  return Object.assign(new Error(text), { needsLogin: code === 0x86 || code === 0x87, isTemporary });
}

function join(parts) {
  const all = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let end = 0;
  for (const part of parts) {
    all.set(part, end);
    end += part.length;
  }
  return all;
}

const short = (number) => [number >> 8, number & 255];

function varying(number) {
  const bytes = [];
  do {
    bytes.push((number & 127) | (number > 127 ? 128 : 0));
    number >>>= 7;
  } while (number > 0);
  return bytes;
}

function text(value) {
  const bytes = typeof value === "string" ? encoder.encode(value) : value;
  if (bytes.length > 65535) throw new Error(words.mqtt.long);
  return join([short(bytes.length), bytes]);
}

/** Properties as a packet has them, of pairs of an identifier and a value. */
function propertyBytes(pairs) {
  const parts = pairs.flatMap(([name, value]) => {
    if (value === undefined) return [];
    if (kinds[name] === "pair") return value.flatMap((pair) => [[name], ...pair.map(text)]);
    if (kinds[name] === "text") return [[name], text(value)];
    return [[name], [24, 16, 8, 0].slice(-kinds[name]).map((shift) => (value >>> shift) & 255)];
  });
  const body = join(parts);
  return join([varying(body.length), body]);
}

function connectPacket({ id = "", user, password, clean = true, expiry, will }) {
  const willFlags = will ? 4 | (will.qos << 3) | (will.retain ? 32 : 0) : 0;
  const flags = (clean ? 2 : 0) | willFlags | (user ? 128 : 0) | (password ? 64 : 0);
  const willParts = will ? [propertyBytes([[24, will.delay]]), text(will.topic), text(will.payload)] : [];
  const login = [user, password].filter(Boolean).map(text);
  return packet(0x10, text("MQTT"), [5, flags], short(60), propertyBytes([[17, expiry]]), text(id), ...willParts, ...login);
}

function packet(first, ...parts) {
  const body = join(parts);
  return join([[first], varying(body.length), body]);
}

/** Reads the fields of a packet, one after the other. */
class Reader {
  constructor(bytes) {
    this.bytes = bytes;
    this.place = 0;
  }
  number(count) {
    let value = 0;
    while (count-- > 0) value = value * 256 + this.bytes[this.place++];
    return value;
  }
  varying() {
    let [value, factor, byte] = [0, 1, 128];
    while (byte & 128) {
      byte = this.bytes[this.place++];
      value += (byte & 127) * factor;
      factor *= 128;
    }
    return value;
  }
  part(count) {
    this.place += count;
    return this.bytes.slice(this.place - count, this.place);
  }
  text() {
    return this.part(this.number(2));
  }
  properties() {
    const found = {};
    if (this.place >= this.bytes.length) return found;
    const end = this.varying() + this.place;
    while (this.place < end) {
      const name = this.varying();
      const kind = kinds[name];
      if (kind === "text") found[name] = this.text();
      else if (kind === "pair") (found[name] ??= []).push([this.text(), this.text()]);
      else if (kind === "number") found[name] = this.varying();
      else found[name] = this.number(kind);
    }
    return found;
  }
}

export class MQTT {
  #socket;
  #rest = new Uint8Array();
  #number = 0;
  /** Who waits for an answer, by packet identifier. */
  #waiting = new Map();
  #received = new Set();
  #timer;
  #unansweredPings = 0;

  /** onMessage gets { topic, payload, qos, retain, properties, packetSize }, onEnd an error, unless the client has ended it itself. */
  constructor({ onMessage, onEnd }) {
    this.onMessage = onMessage;
    this.onEnd = onEnd;
  }

  /** Returns the client identifier, and whether its session was there. */
  async connect(settings) {
    const hello = connectPacket(settings);
    const address = new URL("mqtt", document.baseURI.split("#")[0]);
    address.protocol = address.protocol.replace("http", "ws");
    const login = token();
    this.#socket = new WebSocket(address, ["mqtt", ...(login ? [`dunlin.${login}`] : [])]);
    this.#socket.binaryType = "arraybuffer";
    return new Promise((resolve, reject) => {
      let end;
      this.#socket.onopen = ({ target }) => (this.#socket ? this.#send(hello) : target.close());
      this.#socket.onmessage = ({ data }) => {
        this.#unansweredPings = 0;
        this.#rest = join([this.#rest, new Uint8Array(data)]);
        for (let body = this.#next(); body; body = this.#next()) {
          const [type, flags, reader] = body;
          if (type === 2) {
            const reason = reader.bytes[1];
            reader.place = 2;
            const assigned = reader.properties()[18];
            if (reason >= 128) end = reason;
            else {
              this.#timer = setInterval(() => this.#ping(), 3000);
              Object.assign(account, { user: settings.user, password: settings.password });
              resolve({ id: assigned ? decoder.decode(assigned) : settings.id, isResumed: reader.bytes[0] === 1 });
            }
          } else if (type === 14) end = reader.bytes[0] ?? 0;
          else this.#take(type, flags, reader);
        }
      };
      this.#socket.onclose = () => {
        clearInterval(this.#timer);
        const error = failure(end);
        reject(error);
        for (const { reject } of this.#waiting.values()) reject(error);
        this.#waiting.clear();
        if (this.#socket) this.onEnd?.(error);
      };
    });
  }

  end({ withWill = false } = {}) {
    const socket = this.#socket;
    this.#socket = undefined;
    // One that is still opening closes itself then: browsers take it for a fault before.
    if (socket?.readyState !== WebSocket.OPEN) return;
    socket.send(packet(0xe0, [withWill ? 4 : 0]));
    socket.close();
  }

  /** Fulfilled when the broker has granted it. `retained` asks for the matching retained messages. */
  subscribe(filter, qos = 0, { retained = true } = {}) {
    return this.#ask((number) => packet(0x82, short(number), [0], text(filter), [qos | (retained ? 0 : 0x20)]));
  }

  unsubscribe(filter) {
    return this.#ask((number) => packet(0xa2, short(number), [0], text(filter)));
  }

  /** Fulfilled when the broker has taken it over. */
  publish(topic, payload, { qos = 0, retain = false, properties = {} } = {}) {
    const extra = propertyBytes(Object.entries(identifiers).map(([name, number]) => [number, properties[name]]));
    const first = 0x30 | (qos << 1) | (retain ? 1 : 0);
    if (qos === 0) return Promise.resolve(this.#send(packet(first, text(topic), extra, payload)));
    return this.#ask((number) => packet(first, text(topic), short(number), extra, payload));
  }

  /** True six to nine seconds after the last data arrived. */
  get isUnresponsive() {
    return this.#unansweredPings >= 3;
  }

  /** Gives up after half a minute without data. Browsers can take minutes to report a dead connection. */
  #ping() {
    const socket = this.#socket;
    if (!socket) return;
    if (++this.#unansweredPings <= 10) return this.#send([0xc0, 0]);
    const { onclose } = socket;
    socket.onclose = socket.onmessage = null;
    socket.close();
    onclose();
  }

  #ask(make) {
    do this.#number = (this.#number % 65535) + 1;
    while (this.#waiting.has(this.#number));
    const number = this.#number;
    return new Promise((resolve, reject) => {
      this.#waiting.set(number, { resolve, reject });
      this.#send(make(number));
    });
  }

  #send(bytes) {
    if (this.#socket?.readyState === WebSocket.OPEN) this.#socket.send(new Uint8Array(bytes));
  }

  /** The next whole packet; undefined if it has not come yet. */
  #next() {
    const bytes = this.#rest;
    let [length, factor, start] = [0, 1, 1];
    while (true) {
      if (start >= bytes.length) return undefined;
      const byte = bytes[start++];
      length += (byte & 127) * factor;
      factor *= 128;
      if (byte < 128) break;
    }
    if (bytes.length < start + length) return undefined;
    this.#rest = bytes.subarray(start + length);
    return [bytes[0] >> 4, bytes[0] & 15, new Reader(bytes.subarray(start, start + length))];
  }

  #take(type, flags, reader) {
    if (type === 3) return this.#takeMessage(flags, reader);
    if (type === 13) return;
    const number = reader.number(2);
    const answers = [9, 11].includes(type);
    const reason = answers ? reader.bytes.at(-1) : (reader.bytes[2] ?? 0);
    if (type === 5 && reason < 128) return this.#send(packet(0x62, short(number)));
    if (type === 6) {
      this.#received.delete(number);
      return this.#send(packet(0x70, short(number)));
    }
    const waiting = this.#waiting.get(number);
    this.#waiting.delete(number);
    if (reason >= 128) waiting?.reject(failure(reason));
    else waiting?.resolve();
  }

  #takeMessage(flags, reader) {
    const qos = (flags >> 1) & 3;
    const topic = decoder.decode(reader.text());
    const number = qos > 0 ? reader.number(2) : 0;
    const found = reader.properties();
    const properties = {};
    for (const name in identifiers) if (identifiers[name] in found) properties[name] = found[identifiers[name]];
    if (qos === 1) this.#send(packet(0x40, short(number)));
    if (qos === 2) {
      this.#send(packet(0x50, short(number)));
      if (this.#received.has(number)) return;
      this.#received.add(number);
    }
    const payload = reader.bytes.slice(reader.place);
    this.onMessage({ topic, payload, qos, retain: (flags & 1) === 1, properties, packetSize: reader.bytes.length });
  }
}

export const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");

/** The text of at most so many bytes; undefined if they are none. */
export function textOf(bytes, most = Infinity) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes.subarray(0, most), { stream: bytes.length > most });
  } catch {
    return undefined;
  }
}

/** What a payload says to people: its text, or its first bytes. */
export const show = (payload) => textOf(payload, 4096) ?? `0x${hex(payload.subarray(0, 32))}`;
