// What has happened, and what do the logs of all nodes say?

import { listen } from "./api.js";
import { choice, entries, field, fill, h, link } from "./dom.js";
import { clock } from "./format.js";
import { words } from "./words.js";

const texts = words.log;
const levels = ["trace", "debug", "info", "notice", "warning", "error", "critical"];
const linesMax = 2000;

export async function show(main, parameters, view) {
  view.title(texts.title);
  const shown = parameters.show ?? "events";
  const isLog = shown === "log";
  const form = h(
    "form",
    {
      class: "row",
      onsubmit: (event) => event.preventDefault(),
      onchange: () => view.go("log", entries(form)),
    },
    field(texts.show, choice("show", [["events", texts.events], ["log", texts.lines]], shown)),
    isLog && field(texts.level, choice("level", levels.map((level) => [level, level]), parameters.level ?? "info")),
    field(words.node, h("input", { name: "node", value: parameters.node, size: 10, placeholder: words.all })),
    h("div", { class: "wide" }, field(texts.text, h("input", { type: "search", name: "text", value: parameters.text })))
  );
  let isPaused = false;
  const hint = h("span", { class: "weak" }, texts.follow);
  const pause = h("button", {
    onclick() {
      isPaused = !isPaused;
      pause.textContent = isPaused ? words.goOn : words.pause;
      hint.textContent = isPaused ? texts.paused : texts.follow;
      if (!isPaused) for (const item of waiting.splice(0)) add(item);
    },
  }, words.pause);
  const waiting = [];
  const lines = h("div", { class: "lines", tabindex: "0", role: "log", "aria-live": "off" }, h("p", { class: "empty" }, texts.empty));
  fill(main, h("h1", {}, texts.title), form, h("p", {}, pause, " ", hint), lines);

  const least = levels.indexOf(parameters.level ?? "info");
  const text = parameters.text?.toLowerCase();
  function add(item) {
    const line = isLog ? logLine(item, least) : eventLine(item);
    if (!line || (text && !line.textContent.toLowerCase().includes(text))) return;
    const length = fresh.push(line);
    if (length === 1) requestAnimationFrame(draw);
    if (length > linesMax) fresh.shift();
  }
  // Once a frame: to ask where the end is lays out all lines.
  const fresh = [];
  function draw() {
    const isAtEnd = lines.scrollTop + lines.clientHeight >= lines.scrollHeight - 40;
    lines.querySelector(".empty")?.remove();
    lines.append(...fresh.splice(0));
    while (lines.childElementCount > linesMax) lines.firstChild.remove();
    if (isAtEnd) lines.scrollTop = lines.scrollHeight;
  }
  await listen(isLog ? "log" : "events", { node: parameters.node, limit: 500 }, view.signal, (item) => {
    if (!isPaused) add(item);
    else if (waiting.push(item) > linesMax) waiting.shift();
  });
}

function eventLine(item) {
  const what = item.client ? h("a", { href: link("client", { id: item.client }) }, item.text) : item.text;
  return h("p", {}, h("span", { class: "weak" }, `${clock(item.time)}  ${item.node}  `), what);
}

/** A line is a time, a level, who says it, and what. */
function logLine({ node, line }, least) {
  const [time, level] = line.split(" ", 2);
  if (levels.indexOf(level) >= 0 && levels.indexOf(level) < least) return undefined;
  const rest = line.slice(time.length + 1);
  const kind = levels.indexOf(level) >= 5 ? "bad" : level === "warning" ? "warn" : undefined;
  return h("p", { class: kind }, h("span", { class: "weak" }, `${clock(time)}  ${node}  `), rest);
}
