// Curves of a few hundred values.

import { h, svg } from "./dom.js";
import { clock } from "./format.js";

/** A line through the values, from 0 or their least to their greatest. */
export function curve(values, label, { className = "spark", fromZero = true, places } = {}) {
  const known = values.filter(Number.isFinite);
  const [low, high] = [Math.min(fromZero ? 0 : Infinity, ...known), Math.max(...known)];
  const height = (value) => (high === low ? 50 : 98 - (96 * (value - low)) / (high - low));
  const step = 100 / Math.max(1, values.length - 1);
  const points = values
    .map((value, index) => (Number.isFinite(value) ? `${(places?.[index] ?? index * step).toFixed(2)},${height(value).toFixed(2)}` : ""))
    .join(" ");
  return svg(
    "svg",
    { class: className, viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": label },
    known.length > 1 && svg("polyline", { class: "curve", points })
  );
}

/** Values over their times, with both scales. These are text beside the drawing, which is stretched. */
export function plot(points, label) {
  const values = points.map(({ value }) => value);
  const [low, high, first, last] = [Math.min(...values), Math.max(...values), points[0].time, points.at(-1).time];
  const places = last > first ? points.map(({ time }) => (100 * (time - first)) / (last - first)) : undefined;
  // Four digits, and those that all values have in common.
  const digits = Math.min(15, 4 + Math.max(0, Math.ceil(Math.log10(Math.abs(high) / (high - low)))));
  const marks = high === low ? ["", high, ""] : [high, high / 2 + low / 2, low].map((value) => Number(value.toPrecision(digits)));
  return h(
    "figure",
    {},
    h("figcaption", {}, label),
    h("div", { class: "scale" }, marks.map((mark) => h("span", {}, mark))),
    curve(values, label, { className: "plot", fromZero: false, places }),
    h("div", { class: "times" }, h("span", {}, clock(first)), h("span", {}, clock(last)))
  );
}
