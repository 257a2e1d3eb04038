// What does my device send, and does it hear me? A client of MQTT in the page.

import { check, choice, durationAttributes, entries, field, fill, folded, h, inSeconds, query, table } from "./dom.js";
import { clock } from "./format.js";
import { account, hex, MQTT, textOf } from "./mqtt.js";
import { preview, printableText } from "./payload.js";
import { isSparkplug, noteBirth } from "./sparkplug.js";
import { badge, card, emptyState, pageHeader } from "./ui.js";
import { words } from "./words.js";

const texts = {
  ...words.publish,
  description: "An MQTT 5 client for testing: send a message to a device and watch its response.",
  connection: "Connection",
  message: "Message",
  retained: "retained",
  howToReceive: "Subscribe to a topic filter to see its messages here.",
};
const sentKey = "dunlin-sent";
const [sentMax, cameMax, cameBytesMax, shownBytesMax] = [50, 100, 16 << 20, 4096];

function bytesOf({ payload = "", format }) {
  try {
    if (format === "json") JSON.parse(payload);
  } catch {
    throw new Error(texts.badJSON);
  }
  if (format !== "hex") return new TextEncoder().encode(payload);
  const digits = payload.replace(/\s|^0x/g, "");
  if (!/^([0-9a-f]{2})*$/i.test(digits)) throw new Error(texts.badHex);
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** The message that the form's entries describe. */
function messageOf(asked) {
  const { topic, qos, retain, utf8, expiry, contentType, responseTopic } = asked;
  if (/[#+]/.test(topic + (responseTopic ?? ""))) throw new Error(texts.badTopic);
  const userProperties = asked.userProperties?.split("\n").filter(Boolean).map((line) => {
    const [name, ...value] = line.split("=");
    if (value.length === 0) throw new Error(texts.badPair);
    return [name, value.join("=")];
  });
  const correlation = asked.correlation?.startsWith("0x") ? bytesOf({ payload: asked.correlation, format: "hex" }) : asked.correlation;
  const properties = { utf8, expiry: inSeconds(expiry), contentType, responseTopic, correlation, userProperties };
  return { topic, payload: bytesOf(asked), qos: Number(qos), retain: Boolean(retain), properties };
}

/** The properties of a message that has come, as the form takes them. */
function propertyEntries({ utf8, expiry, contentType, responseTopic, correlation, userProperties }) {
  return {
    utf8,
    expiry,
    contentType: contentType && textOf(contentType),
    responseTopic: responseTopic && textOf(responseTopic),
    correlation: correlation && (textOf(correlation)?.match(/^(?!0x)[ -~]+$/)?.[0] ?? `0x${hex(correlation)}`),
    userProperties: userProperties?.map((pair) => pair.map((part) => textOf(part)).join("=")).join("\n"),
  };
}

/** The properties of a message as pairs of label and value. */
export const describeProperties = (properties) =>
  Object.entries(propertyEntries(properties)).flatMap(([name, value]) => (value === undefined ? [] : [[texts[name], value]]));

function entriesOf({ topic, payload, qos, retain, properties }) {
  const text = textOf(payload);
  // A field would hide or change these characters.
  const isText = text !== undefined && !/[\0-\x08\x0b-\x1f]/.test(text);
  return { topic, qos, retain, payload: isText ? text : hex(payload), format: isText ? "text" : "hex", ...propertyEntries(properties) };
}

let handedOver;
/** Opens this view with a message in its form. An address is no place for a payload. */
export function publishAgain(message, view) {
  handedOver = message;
  view.go("publish", { topic: message.topic });
}

const input = (name, more) => field(texts[name], h("input", { name, ...more }));
const seconds = (name) => input(name, durationAttributes);
const quality = (name, chosen) => field(texts[name], choice(name, [["0", "0"], ["1", "1"], ["2", "2"]], chosen));
const wide = (content) => h("div", { class: "wide" }, content);

export function loginFields() {
  const fields = [input("user", { value: account.user, autocomplete: "off" }), input("password", { type: "password", autocomplete: "off" })];
  fields[1].lastChild.value = account.password ?? "";
  return fields;
}

/** The form that connects, and `open`, which gives a client that is connected as the form says. */
function connection(filters, onMessage, view) {
  let client, opening;
  const element = h("div");
  const state = h("p", { role: "status", class: "weak" });
  const form = query(
    () => open().catch(() => {}),
    input("id", { placeholder: "console-…" }),
    loginFields(),
    h("button", { "data-key": "connection" }, texts.connect),
    folded(
      texts.session,
      [check(texts.clean, "clean", true), seconds("kept"), input("willTopic"), input("willPayload")],
      [quality("willQoS", "0"), seconds("willDelay"), check(texts.willRetain, "willRetain")]
    )
  );
  const madeUp = `console-${Math.random().toString(36).slice(2, 6)}`;

  function close(text, how) {
    client?.end(how);
    client = opening = undefined;
    state.textContent = text;
    state.className = text === texts.offline ? "weak" : "bad";
    if (!element.contains(form)) fill(element, form);
  }
  async function connect() {
    const { id = madeUp, user, password, clean, kept, willTopic, willPayload = "", willQoS, willRetain, willDelay } = entries(form);
    const will = willTopic && { topic: willTopic, payload: willPayload, qos: Number(willQoS), retain: willRetain, delay: inSeconds(willDelay) };
    client = new MQTT({ onMessage, onEnd: (error) => close(texts.ended(error.message)) });
    const { isResumed } = await client.connect({ id, user, password, clean: Boolean(clean), expiry: inSeconds(kept), will });
    state.textContent = isResumed ? texts.resumed(id) : texts.connected(id);
    state.className = "good";
    const end = h("button", { "data-key": "connection", onclick: () => close(texts.offline) }, texts.disconnect);
    const die = will && h("button", { onclick: () => close(texts.offline, { withWill: true }) }, texts.withWill);
    fill(element, h("p", { class: "row" }, end, die));
    if (!isResumed) for (const [filter, qos] of filters) client.subscribe(filter, qos).catch((error) => view.say(error.message));
    return client;
  }
  const open = () =>
    (opening ??= connect().catch((error) => {
      close(texts.ended(error.message));
      throw error;
    }));
  close(texts.offline);
  view.signal.addEventListener("abort", () => client?.end());
  return { elements: [state, element], open };
}

function messageForm({ topic, payload }, onentries) {
  return query(
    onentries,
    wide(input("topic", { required: true, value: topic })),
    wide(field(texts.payload, h("textarea", { name: "payload", rows: 5, class: "mono", spellcheck: "false" }, payload))),
    field(texts.format, choice("format", ["text", "json", "hex"].map((name) => [name, texts[name]]))),
    quality("qos", "1"),
    check(texts.retain, "retain"),
    h("button", { class: "main" }, texts.send),
    folded(
      texts.properties,
      [input("contentType"), input("responseTopic"), input("correlation", { placeholder: texts.textOrHex }), seconds("expiry")],
      wide(field(texts.userProperties, h("textarea", { name: "userProperties", rows: 2, placeholder: texts.pairs }))),
      check(texts.utf8, "utf8")
    )
  );
}

function put(form, item) {
  for (const control of form.querySelectorAll("[name]")) {
    if (control.type === "checkbox") control.checked = Boolean(item[control.name]);
    else control.value = item[control.name] ?? "";
    // Nothing is sent unseen.
    if (item[control.name]) control.closest("details")?.setAttribute("open", "");
  }
  form.elements.payload.focus();
}

/** Goes to what has to be written first. A topic that was taken from a subscription may have wildcards. */
function focusFirst({ topic, payload }, view) {
  const wildcard = topic.value.search(/[#+]/);
  (topic.value && wildcard < 0 ? payload : topic).focus();
  if (wildcard < 0) return;
  topic.setSelectionRange(wildcard, wildcard + 1);
  view.say(texts.wildcards);
}

function payloadText({ topic, payload }) {
  const text = isSparkplug(topic) ? undefined : printableText(payload, shownBytesMax);
  return text ? text + (payload.length > shownBytesMax ? "…" : "") : preview(topic, payload);
}

function cameTable(came, send, form) {
  if (came.length === 0) return emptyState(texts.nothing, texts.howToReceive, { icon: "subscriptions" });
  const properties = (item) => describeProperties(item.properties).map(([label, value]) => h("div", { class: "weak small" }, `${label}: ${value}`));
  const button = (item, text, onclick) => h("button", { class: "small", onclick, "data-key": `${text} ${item.number}` }, text);
  const columns = [
    [words.time, (item) => clock(item.time), "short"],
    [texts.topic, (item) => h("div", {}, item.topic, item.retain && [" ", badge(texts.retained)])],
    [texts.payload, (item) => h("div", { class: "publish-payload" }, h("span", { class: "mono" }, (item.text ??= payloadText(item))), properties(item))],
    [texts.qos, (item) => item.qos, "number"],
    ["", (item) => h("div", {}, button(item, texts.again, () => send(item)), " ", button(item, texts.edit, () => put(form, entriesOf(item)))), "number"],
  ];
  return table(texts.came, columns, came);
}

export async function show(main, parameters, view) {
  view.title(texts.title);
  const [came, filters] = [[], new Map()];
  const [sent, list, chosen] = [h("div"), h("div"), h("div", { class: "topic-fields" })];
  let [number, drawn] = [0, -1];
  function onMessage(message) {
    noteBirth(message.topic, message.payload);
    if (came.unshift({ ...message, time: Date.now(), number: ++number }) > cameMax) came.pop();
    let size = came.reduce((sum, { packetSize }) => sum + packetSize, 0);
    while (size > cameBytesMax && came.length > 1) size -= came.pop().packetSize;
  }
  const { elements, open } = connection(filters, onMessage, view);
  const telling = (body) => (argument) => body(argument).catch((error) => view.say(texts.failed(error.message)));

  async function send(message) {
    await (await open()).publish(message.topic, message.payload, message);
    view.say(texts.done(message.topic));
  }
  const form = messageForm(
    parameters,
    telling(async (asked) => {
      await send(messageOf(asked));
      remember(asked);
      showSent();
    })
  );
  const listen = query(
    telling(async ({ filter, mostQoS }) => {
      await (await open()).subscribe(filter, Number(mostQoS));
      filters.set(filter, Number(mostQoS));
      showFilters();
    }),
    wide(field(texts.subscribe, h("input", { name: "filter", required: true, value: parameters.filter, placeholder: words.examples.filter }))),
    quality("mostQoS", "2"),
    h("button", {}, texts.add)
  );
  // This connects if need be: a session that is kept has the subscription still.
  const stop = telling(async (filter) => {
    filters.delete(filter);
    showFilters();
    await (await open()).unsubscribe(filter);
  });
  function showFilters() {
    fill(chosen, [...filters.keys()].map((filter) => h("button", { class: "small", onclick: () => stop(filter), title: words.stop }, `${filter} ✕`)));
  }
  function showSent() {
    const items = remembered().map((item) => h("button", { class: "small publish-sent", onclick: () => put(form, item) }, `${item.topic}  ${(item.payload ?? "").slice(0, 40)}`));
    fill(sent, items.length > 0 && folded(texts.sent, items));
  }
  const cards = [
    card(texts.message, { class: "publish-message" }, form, sent),
    card(texts.connection, { class: "publish-connection" }, elements),
    card(texts.came, { class: "publish-received" }, listen, chosen, list),
  ];
  fill(main, pageHeader(texts.title, { description: texts.description }), h("div", { class: "publish-layout" }, cards));
  showSent();
  view.repeat(0.25, () => {
    // Replacing a button while it is pressed would lose the click.
    if (drawn === number || list.matches(":active")) return;
    fill(list, cameTable(came, telling(send), form));
    drawn = number;
  });
  if (handedOver) put(form, entriesOf(handedOver));
  else focusFirst(form.elements, view);
  handedOver = undefined;
}

const remembered = () => JSON.parse(localStorage.getItem(sentKey) ?? "[]");

function remember(item) {
  const text = JSON.stringify(item);
  // Browsers give a page about five megabytes.
  if (text.length > 20000) return;
  const others = remembered().filter((other) => JSON.stringify(other) !== text);
  localStorage.setItem(sentKey, JSON.stringify([item, ...others].slice(0, sentMax)));
}
