// One topic: how have its values changed?

import { act, ask } from "./api.js";
import { fill, h, table } from "./dom.js";
import { clock } from "./format.js";
import { show as showPayload, textOf } from "./mqtt.js";
import { plot } from "./plot.js";
import { publishAgain } from "./publish.js";
import { words } from "./words.js";

const texts = words.topics;
const [valuesMax, plotsMax, fieldsMax, bytesMax] = [600, 6, 200, 16384];

/** What is in a payload of JSON, by paths. Any other payload is one field without a name. */
function fieldsOf(text) {
  const found = new Map();
  const look = (value, path) => {
    const keys = value && typeof value === "object" ? Object.keys(value) : [];
    for (const key of keys) look(value[key], path ? `${path}.${key}` : key);
    if (keys.length === 0 && found.size < fieldsMax) found.set(path, typeof value === "number" ? value : JSON.stringify(value));
  };
  try {
    look(JSON.parse(text), "");
  } catch {
    found.set("", text.trim() !== "" && Number.isFinite(Number(text)) ? Number(text) : text);
  }
  return found;
}

const fields = (item) => (item.fields ??= fieldsOf(item.text));

function plots(past) {
  const names = [...fields(past.at(-1))].filter(([, value]) => Number.isFinite(value)).slice(0, plotsMax);
  return names.map(([name]) => {
    const points = past.map((item) => ({ time: item.time, value: fields(item).get(name) })).filter(({ value }) => Number.isFinite(value));
    return points.length > 1 && plot(points, name || words.value);
  });
}

function comparison(older, newest) {
  const [before, now] = [fields(older), fields(newest)];
  const changed = [...new Set([...before.keys(), ...now.keys()])].filter((name) => before.get(name) !== now.get(name));
  const columns = [
    [texts.changed, (name) => name || words.value],
    [older.when, (name) => before.get(name) ?? "–"],
    [texts.now, (name) => now.get(name) ?? "–"],
  ];
  return [h("h3", {}, texts.difference), table(texts.difference, columns, changed, texts.same)];
}

async function removeRetained(topic) {
  const { items } = await ask("retained", { filter: topic, limit: 1 });
  if (items.length === 0) return texts.notRetained;
  if (!confirm(texts.sure(topic))) return "";
  await act("DELETE", "message", { topic });
  return texts.deleted;
}

/** `add` takes each message of the topic, `draw` shows them in `element`. */
export function topicPanel(topic, view) {
  const past = [];
  let last, compared;
  let [number, drawn, shown] = [0, 0, 5];
  const values = h("div");
  const again = h("button", { disabled: true, onclick: () => publishAgain(last, view) }, texts.again);
  const remove = h("button", { onclick: () => removeRetained(topic).then(view.say, (error) => view.say(error.message)) }, texts.remove);
  const element = h("section", { class: "card", tabindex: "-1" }, h("h2", {}, topic), h("p", { class: "row" }, again, remove), values);

  function add(message) {
    const { payload, time, retain } = (last = message);
    const text = textOf(payload, bytesMax) ?? showPayload(payload);
    if (past.push({ text, time, retain, number: ++number }) > valuesMax) past.shift();
  }
  function button(text, key, change) {
    const onclick = () => {
      change();
      redraw();
    };
    return h("button", { "data-key": key, onclick }, text);
  }
  function redraw() {
    drawn = number;
    again.disabled = false;
    const columns = [
      [words.time, (item) => (item.when ??= item.retain ? texts.retained : clock(item.time)), "short"],
      [words.value, (item) => item.text.slice(0, 200)],
      ["", (item) => button(texts.compare, item.number, () => (compared = item)), "number"],
    ];
    fill(
      values,
      h("p", { class: "value" }, h("strong", {}, past.at(-1).text)),
      plots(past),
      h("h3", {}, texts.older),
      table(texts.older, columns, past.slice(-shown - 1, -1).reverse(), texts.noOlder),
      past.length > shown + 1 && h("p", {}, button(texts.more, "more", () => (shown *= 5))),
      compared && comparison(compared, past.at(-1))
    );
  }
  return { element, add, draw: () => drawn !== number && redraw() };
}
