// The alerts that the nodes report. The page does not assess the cluster's health itself.

import { act, ask } from "./api.js";
import { fill, h, link } from "./dom.js";
import { withDunlinCommands } from "./format.js";
import { badge, card, emptyState, missingNotes, pageHeader } from "./ui.js";
import { words } from "./words.js";

export const texts = {
  title: "Alerts",
  description: "Problems on all nodes, the most severe first.",
  critical: "critical",
  warning: "warning",
  none: "No alerts",
  monitored: "The nodes monitor members, links, replicas, dropped messages, disks, memory, bridges, stations, certificates, clocks and differences between nodes.",
  dismiss: "Dismiss alerts about lost data",
  sure: "Dismiss all alerts about lost or corrupt data? They remain in the log.",
  dismissed: "The alerts were dismissed.",
  unknown: "Status unknown",
  unknownText: "Current alerts are not available from every node.",
};

/** The tone of the most severe alert. */
export function toneOf(alerts) {
  if (alerts.length === 0) return "good";
  return alerts.some(({ severity }) => severity === "critical") ? "bad" : "warn";
}

/** Calls `onChange({items, nodes, isCurrent})` now and on each change. Before the first response, `isLoading` is set. */
export function watchAlerts(view, onChange) {
  let answer, previous;
  let isStale = false;
  function report() {
    const state = { items: answer?.items ?? [], nodes: answer?.nodes ?? [], isCurrent: Boolean(answer) && !isStale, isLoading: !answer && !isStale };
    const key = JSON.stringify(state);
    if (key !== previous) onChange(state);
    previous = key;
  }
  view.onStale((value) => {
    isStale = value;
    report();
  });
  view.onAlerts((value) => {
    answer = value;
    report();
  });
}

function targetOf({ kind, node, subject }) {
  if (kind === "messages_dropped") return subject ? link("client", { id: subject }) : link("clients", { sort: "dropped" });
  if (kind === "stations_unwell") return link("stations");
  return kind.startsWith("bridge_") ? link("bridges") : link("node", { name: node });
}

/** Formats the flags and commands in a text as code. */
const withCode = (text) => withDunlinCommands(text).split(/(--[a-z-]+|'dunlin [a-z]+')/).map((part, index) => (index % 2 ? h("code", {}, part) : part));

export function alertList(alerts) {
  const row = (alert) => {
    const { kind, severity, node, subject, message, advice } = alert;
    const title = h("a", { href: targetOf(alert), "data-key": `${kind} ${node} ${subject}` }, message);
    return h("li", { "data-alert": kind }, badge(texts[severity], toneOf([alert])), h("div", {}, title, h("p", {}, withCode(advice))));
  };
  return alerts.length > 0 && h("ul", { class: "alert-list", "aria-label": texts.title }, alerts.map(row));
}

export const alertCard = (alerts) => alerts.length > 0 && card(null, { flush: true }, alertList(alerts));

const isLoss = ({ kind }) => kind.endsWith("_dropped") || kind === "storage_damaged";

/** A button that is shown while there is an alert that this visitor may dismiss. */
function dismissButton(view) {
  const place = h("span");
  const dismiss = async () => {
    if (!confirm(texts.sure)) return;
    const { problems } = await act("DELETE", "alerts").catch((error) => ({ problems: [error.message] }));
    view.say(problems.join("; ") || texts.dismissed);
  };
  const button = h("button", { onclick: dismiss, "data-key": "dismiss" }, texts.dismiss);
  const session = ask("session", {}, view.signal).catch(() => ({}));
  watchAlerts(view, async ({ items }) => fill(place, (await session).right === "operate" && items.some(isLoss) && button));
  return place;
}

export function show(main, parameters, view) {
  const content = h("div");
  fill(main, pageHeader(texts.title, { description: texts.description, actions: dismissButton(view) }), content);
  watchAlerts(view, ({ items, nodes, isCurrent, isLoading }) => {
    if (isLoading) return fill(content, h("p", { class: "weak" }, words.loading));
    const empty =
      isCurrent && nodes.length === 0
        ? emptyState(texts.none, texts.monitored, { icon: "check" })
        : emptyState(texts.unknown, texts.unknownText, { icon: "warning" });
    fill(content, missingNotes(nodes), alertCard(items) || card(null, { flush: true }, empty));
  });
}
