// What has happened, and what do the logs of all nodes say?

import { listen } from "./api.js";
import { choice, entries, field, fill, h, link, save } from "./dom.js";
import { clock } from "./format.js";
import { emptyState, icon, pageHeader } from "./ui.js";
import { words } from "./words.js";

const texts = {
  title: "Log",
  description: "Events and log lines from all nodes, newest last.",
  events: "events",
  lines: "log",
  show: "Show",
  text: "Containing text",
  level: "Minimum level",
  follow: "New entries appear automatically.",
  paused: "Paused.",
  download: "Download",
  empty: ["No entries yet.", "Nodes keep only recent entries. New ones appear here as they happen."],
  noMatch: ["No matching entries.", "Change the filters, or wait for a new entry that matches."],
};
const levels = ["trace", "debug", "info", "notice", "warning", "error", "critical"];
const eventTones = { refused: "warn", "subscription-refused": "warn", dropped: "bad", "node-suspected": "warn", "node-failed": "bad" };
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
      fill(pause, isPaused ? [icon("play"), words.goOn] : [icon("pause"), words.pause]);
      hint.textContent = isPaused ? texts.paused : texts.follow;
      if (!isPaused) for (const item of waiting.splice(0)) add(item);
    },
  }, icon("pause"), words.pause);
  const waiting = [];
  const empty = emptyState(...(parameters.text || parameters.node ? texts.noMatch : texts.empty), { icon: "log" });
  const lines = h("div", { class: "lines log-lines", tabindex: "0", role: "log", "aria-label": texts.title, "aria-live": "off" }, empty);
  function download() {
    const plain = (line) => `${[...line.children].map((part) => part.title || part.textContent).join(" ")}\n`;
    save(isLog ? "dunlin-log.txt" : "dunlin-events.txt", [...lines.querySelectorAll(".log-line")].map(plain).join(""));
  }
  const actions = [pause, h("button", { onclick: download }, icon("download"), texts.download)];
  fill(main, pageHeader(texts.title, { description: [texts.description, " ", hint], actions }), form, lines);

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
    empty.remove();
    lines.append(...fresh.splice(0));
    while (lines.childElementCount > linesMax) lines.firstChild.remove();
    if (isAtEnd) lines.scrollTop = lines.scrollHeight;
  }
  await listen(isLog ? "log" : "events", { node: parameters.node, limit: 500 }, view.signal, (item) => {
    if (!isPaused) add(item);
    else if (waiting.push(item) > linesMax) waiting.shift();
  }).catch((error) => {
    hint.hidden = pause.disabled = true;
    fill(lines, h("p", { class: "note bad" }, error.message), h("button", { onclick: () => view.go("log", parameters) }, words.retry));
  });
}

function entry({ time, node, level, tone = "" }, text) {
  const parts = [
    h("span", { class: "weak", title: time }, clock(time)),
    h("span", { class: "weak" }, node),
    level && h("span", { class: "log-level" }, level),
  ];
  return h("p", { class: `log-line ${tone}` }, parts.map((part) => part && [part, " "]), h("span", { class: "log-text" }, text));
}

function eventLine(item) {
  const text = h("span", { class: eventTones[item.kind] }, item.text);
  const what = item.client ? h("a", { href: link("client", { id: item.client }) }, text) : text;
  return entry({ time: item.time, node: item.node }, what);
}

/** A line is a time, a level, who says it, and what. */
function logLine({ node, line }, least) {
  const [time, level] = line.split(" ", 2);
  const rank = levels.indexOf(level);
  if (rank < 0) return entry({ node }, line);
  if (rank < least) return undefined;
  const tone = rank >= levels.indexOf("error") ? "bad" : level === "warning" ? "warn" : undefined;
  return entry({ time, node, level, tone }, line.slice(time.length + level.length + 2));
}
