// A line chart over time. The legend shows the latest values, or those at the time selected by pointer or arrow keys.

import { fill, h, svg, wrappable } from "./dom.js";
import { words } from "./words.js";

export const texts = { empty: "No data yet.", keys: "Use the left and right arrow keys to read values." };

const colorCount = 4;
/** The approximate width of a character of an axis label, in pixels. */
const characterWidth = 6.8;
const timeSteps = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400].map((seconds) => seconds * 1000);
const exact = new Intl.NumberFormat(words.language, { maximumSignificantDigits: 15 });
const compact = new Intl.NumberFormat(words.language, { notation: "compact", maximumSignificantDigits: 3 });
const minutes = new Intl.DateTimeFormat(words.language, { timeStyle: "short" });
const seconds = new Intl.DateTimeFormat(words.language, { timeStyle: "medium" });

function formatValue(value) {
  if (value === 0) return "0";
  const size = Math.abs(value);
  return size >= 1e15 || size < 1e-6 ? Number(value.toPrecision(15)).toExponential() : exact.format(value);
}

/** Returns at least two round, ascending values that enclose `low` and `high`. */
export function valueTicks(low, high, integers = false) {
  if (high - low <= Math.abs(high) * 1e-13) {
    const margin = Math.abs(high) / 100 || 1;
    [low, high] = [low === 0 ? 0 : Math.max(low - margin, -Number.MAX_VALUE), Math.min(high + margin, Number.MAX_VALUE)];
  }
  const rough = Math.max(high / 4 - low / 4, integers ? 1 : 1e-300);
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10);
  const first = Math.floor(low / step);
  const ticks = Array.from({ length: Math.ceil(high / step) - first + 1 }, (_, index) => (first + index) * step);
  return ticks.length > 1 && ticks.every(Number.isFinite) ? ticks : [low, high];
}

/** Returns about `limit` or fewer round local times with their labels. */
function timeTicks(from, to, limit) {
  const rough = (to - from) / limit;
  const step = timeSteps.find((candidate) => candidate >= rough) ?? rough;
  const offset = new Date(to).getTimezoneOffset() * 60_000;
  const ticks = [];
  for (let time = Math.ceil((from - offset) / step) * step + offset; time <= to; time += step) {
    ticks.push({ time, text: (step < 60_000 ? seconds : minutes).format(time) });
  }
  return ticks;
}

/** Splits points at their gaps. */
function segmentsOf(points) {
  const segments = [[]];
  for (const point of points) {
    if (Number.isFinite(point.value)) segments.at(-1).push(point);
    else segments.push([]);
  }
  return segments.filter((segment) => segment.length > 0);
}

/** Computes the axes, and the functions `x` and `y` that map times and values to pixels. */
function layOut(points, range, { width, height, fromZero, integers }) {
  const [times, values] = [points.map(({ time }) => time), points.map(({ value }) => value)];
  const to = range.to ?? Math.max(...times);
  const from = Math.min(range.from ?? Math.min(...times), to - 1000);
  if (fromZero) values.push(0);
  const ticks = valueTicks(Math.min(...values), Math.max(...values), integers);
  const [low, high] = [ticks[0], ticks.at(-1)];
  const labels = ticks.map(low === 0 && high >= 1e4 && high < 1e15 ? compact.format : formatValue);
  const left = 10 + characterWidth * Math.max(3, ...labels.map((label) => label.length));
  const [right, top, bottom] = [width - 6, 8, height - 22];
  const x = (time) => left + ((right - left) * (time - from)) / (to - from);
  // Halving prevents an overflow between the largest numbers.
  const y = (value) => bottom - (bottom - top) * ((value / 2 - low / 2) / (high / 2 - low / 2));
  return { from, to, ticks, labels, left, right, top, bottom, x, y };
}

function drawAxes({ from, to, ticks, labels, left, right, bottom, x, y }) {
  return [
    ticks.map((tick, index) => [
      svg("line", { class: "chart-grid", x1: left, x2: right, y1: y(tick), y2: y(tick) }),
      svg("text", { class: "chart-y", x: left - 8, y: y(tick) + 4 }, labels[index]),
    ]),
    timeTicks(from, to, Math.max(2, (right - left) / 82)).map(({ time, text }) => [
      svg("line", { class: "chart-grid", x1: x(time), x2: x(time), y1: bottom, y2: bottom + 4 }),
      svg("text", { class: "chart-x", x: Math.min(x(time), right + 6 - (characterWidth * text.length) / 2), y: bottom + 17 }, text),
    ]),
  ];
}

function drawSeries({ points, color }, { x, y }, isFilled) {
  const shapes = segmentsOf(points).map((segment) => {
    const [first, last] = [segment[0], segment.at(-1)];
    const line = `M${segment.map(({ time, value }) => `${x(time).toFixed(1)},${y(value).toFixed(1)}`).join("L")}`;
    return [
      isFilled && svg("path", { class: "chart-area", d: `${line}V${y(0)}H${x(first.time)}Z` }),
      svg("path", { class: "chart-line", d: line }),
      x(last.time) - x(first.time) < 3 && svg("circle", { cx: x(last.time), cy: y(last.value), r: 2 }),
    ];
  });
  return svg("g", { class: color }, shapes);
}

/**
 * Creates a chart. Update it with `draw([{name, points: [{time, value}], tone}], {from, to})`.
 * Times are in milliseconds, and a value that is not a finite number is a gap.
 */
export function chart(label, { unit = "", fromZero = true, integers = false, height = 170, empty = texts.empty, format = formatValue } = {}) {
  let [series, times, range, width] = [[], [], {}, 0];
  let layout, selected;
  const legend = h("div", { class: "chart-legend" });
  const cursor = svg("g");
  const canvas = svg("svg", { height, role: "img", tabindex: 0, "aria-label": label, "aria-description": texts.keys });
  const element = h("figure", { class: "chart" }, h("figcaption", {}, wrappable(label)), legend, canvas);

  function select(time) {
    selected = layout && times.includes(time) ? time : undefined;
    const hasCursor = selected !== undefined;
    const readings = series.map(({ name, color, points }) => {
      const point = hasCursor ? points.findLast((candidate) => candidate.time === selected) : points.at(-1);
      return { name, color, value: point?.value, isKnown: Number.isFinite(point?.value) };
    });
    fill(
      legend,
      readings.map(({ name, color, value, isKnown }) =>
        h("span", {}, h("i", { class: color }), name && name !== label && `${name} `, h("strong", {}, isKnown ? `${format(value)}${unit}` : "–"))
      )
    );
    if (!hasCursor) return cursor.replaceChildren();
    const x = layout.x(selected);
    const isLeft = x < width / 2;
    cursor.replaceChildren(
      svg("line", { class: "chart-cursor", x1: x, x2: x, y1: layout.top, y2: layout.bottom }),
      ...readings.filter(({ isKnown }) => isKnown).map(({ color, value }) => svg("circle", { class: color, cx: x, cy: layout.y(value), r: 3.5 })),
      svg("text", { class: "chart-time", x: x + (isLeft ? 8 : -8), y: layout.top + 12, "text-anchor": isLeft ? "start" : "end" }, seconds.format(selected))
    );
  }

  function render() {
    const known = series.flatMap(({ points }) => points.filter(({ value }) => Number.isFinite(value)));
    layout = known.length > 0 ? layOut(known, range, { width: width || 300, height, fromZero, integers }) : undefined;
    if (layout) fill(canvas, drawAxes(layout), series.map((one) => drawSeries(one, layout, fromZero)), cursor);
    else fill(canvas, svg("text", { class: "chart-empty", x: "50%", y: "50%" }, empty));
    select(selected);
  }

  function onPointer(event) {
    if (!layout) return;
    const x = event.clientX - canvas.getBoundingClientRect().left;
    const distance = (time) => Math.abs(layout.x(time) - x);
    select(times.reduce((best, time) => (distance(time) < distance(best) ? time : best)));
  }

  canvas.addEventListener("pointerdown", onPointer);
  canvas.addEventListener("pointermove", onPointer);
  canvas.addEventListener("pointerleave", (event) => event.pointerType === "touch" || select());
  canvas.addEventListener("blur", () => {
    legend.removeAttribute("aria-live");
    select();
  });
  canvas.addEventListener("keydown", (event) => {
    const index = selected === undefined ? times.length : times.indexOf(selected);
    const target = { ArrowLeft: index - 1, ArrowRight: index + 1, Home: 0, End: times.length }[event.key];
    if (target === undefined || event.altKey || event.metaKey) return;
    event.preventDefault();
    legend.setAttribute("aria-live", "polite");
    select(times[Math.max(0, Math.min(times.length - 1, target))]);
  });
  new ResizeObserver(([{ contentRect }]) => {
    if (contentRect.width === width || contentRect.width === 0) return;
    width = contentRect.width;
    render();
  }).observe(element);

  function draw(newSeries, newRange = {}) {
    range = newRange;
    const isInRange = ({ time }) => time >= (range.from ?? -Infinity) && time <= (range.to ?? Infinity);
    series = newSeries.map(({ name, points, tone }, index) => ({ name, points: points.filter(isInRange), color: `chart-${tone ?? index % colorCount}` }));
    times = [...new Set(series.flatMap(({ points }) => points.map(({ time }) => time)))].sort((left, right) => left - right);
    render();
  }

  render();
  return { element, draw };
}
