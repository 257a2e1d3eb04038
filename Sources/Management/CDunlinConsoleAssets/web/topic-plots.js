// Plots the chosen numeric fields of a topic's messages over their time of arrival.

import { chart } from "./chart.js";
import { fill, h, wrappable } from "./dom.js";
import { decode, shorten } from "./payload.js";
import { fieldLabel, hint } from "./payload-views.js";
import { birthVersion } from "./sparkplug.js";

const [plotsMax, buttonsMax, fieldsMax, topicsMax] = [6, 12, 2000, 100];
const texts = {
  title: "Plots",
  fields: "Fields to plot",
  more: "More fields…",
  full: `At most ${plotsMax} fields can be plotted. Remove one to add another.`,
  none: "Choose a field to plot it.",
  waiting: "Waiting for live values.",
};
/** Fields that make a poor first plot. */
const bookkeepingPattern = /(^|[._/])(ts|time|timestamp|seq|bdSeq|sequence|id)$/i;
/** The fields that the user chose, by topic, until the page is reloaded. */
const choices = new Map();

/** `draw` takes the history, oldest first. */
export function topicPlots(topic) {
  /** The unit of each numeric field that was seen. */
  const fields = new Map();
  const charts = new Map();
  const picker = h("div", { class: "topic-fields", role: "group", "aria-label": texts.fields });
  const figures = h("div", { class: "topic-charts" });
  const element = h("div", { class: "topic-plots", hidden: true }, h("h3", {}, texts.title), picker, figures);
  let [history, chosen, samples] = [[], choices.get(topic) ?? [], new WeakMap()];
  let isPickerOutdated = true;
  let birth;

  /** Keeps only the chosen numbers of a message, because decoded payloads are much larger than their bytes. */
  function sample(message) {
    if (samples.has(message)) return samples.get(message);
    const decoded = decode(message);
    const precedesBirth = birth && decoded.sparkplug && !decoded.sparkplug.birthTime;
    for (const [path, { number, text, unit }] of precedesBirth ? [] : decoded.fields) {
      if (number === undefined || fields.has(path) || fields.size >= fieldsMax) continue;
      fields.set(path, shorten(unit ?? "", 20));
      isPickerOutdated = true;
      const isMeasurement = path === "" || (/^[-\d]/.test(text) && !bookkeepingPattern.test(path));
      if (isMeasurement && !choices.has(topic) && chosen.length < 2) chosen.push(path);
    }
    // A field without a number, such as null, is a gap. An absent field is no point at all.
    const values = chosen.map((path) => (decoded.fields.has(path) ? (decoded.fields.get(path).number ?? null) : undefined));
    samples.set(message, { values, isBinary: decoded.format === "binary" });
    return samples.get(message);
  }

  function toggle(path) {
    chosen = chosen.includes(path) ? chosen.filter((other) => other !== path) : [...chosen, path];
    choices.set(topic, chosen);
    if (choices.size > topicsMax) choices.delete(choices.keys().next().value);
    charts.delete(path);
    [samples, isPickerOutdated] = [new WeakMap(), true];
    draw(history);
  }

  function drawPicker() {
    isPickerOutdated = false;
    const [paths, isFull] = [[...fields.keys()], chosen.length >= plotsMax];
    const shown = new Set([...paths.slice(0, buttonsMax), ...chosen]);
    const others = paths.filter((path) => !shown.has(path));
    const button = (path) => {
      const isChosen = chosen.includes(path);
      return h("button", { class: "small", "aria-pressed": String(isChosen), disabled: isFull && !isChosen, onclick: () => toggle(path) }, h("span", {}, wrappable(fieldLabel(path))));
    };
    const onchange = ({ target }) => toggle(others[target.selectedIndex - 1]);
    const options = [texts.more, ...others].map((path) => h("option", {}, fieldLabel(path)));
    fill(picker, [...shown].map(button), others.length > 0 && h("select", { name: "field", "aria-label": texts.more, disabled: isFull, onchange }, options));
    for (const path of chosen) {
      if (!charts.has(path)) charts.set(path, chart(fieldLabel(path), { unit: fields.get(path), fromZero: false, height: 140, empty: texts.waiting }));
    }
    fill(figures, isFull && paths.length > plotsMax && hint(texts.full), chosen.length === 0 && hint(texts.none), chosen.map((path) => charts.get(path).element));
  }

  function draw(messages) {
    history = messages;
    // A Sparkplug birth renames the fields, so they are collected again.
    const latestBirth = birthVersion(topic);
    if (latestBirth !== birth) {
      [birth, chosen, samples] = [latestBirth, choices.get(topic) ?? [], new WeakMap()];
      fields.clear();
      charts.clear();
    }
    // The latest message decides the order of the fields and the default plots.
    sample(history.at(-1));
    // Some values of a binary counter happen to be ASCII digits.
    const hasBinary = history.map(sample).some(({ isBinary }) => isBinary);
    element.hidden = fields.size === 0 || (hasBinary && fields.size === 1 && fields.has(""));
    if (element.hidden) return;
    if (isPickerOutdated) drawPicker();
    for (const [index, path] of chosen.entries()) {
      // A retained message is of unknown age.
      const points = history.filter(({ retain }) => !retain).map((message) => ({ time: message.time, value: sample(message).values[index] }));
      charts.get(path).draw([{ name: fieldLabel(path), points: points.filter(({ value }) => value !== undefined) }]);
    }
  }
  return { element, draw };
}
