// The remote sites that report to this cluster. Their texts are not trusted, and are only ever inserted as text.

import { ask } from "./api.js";
import { fill, h } from "./dom.js";
import { age, billed, count } from "./format.js";
import { dataTable } from "./table.js";
import { badge, card, emptyState, missingNotes, pageHeader, stat, stats } from "./ui.js";
import { words } from "./words.js";

const texts = {
  title: "Stations",
  description: "Remote sites whose bridges connect to this cluster. The silent and the unwell come first.",
  since: "For",
  release: "Release",
  backlog: "Backlog",
  monthly: "30 days",
  alerts: "Alerts",
  well: "Well",
  away: "Not connected",
  unwell: "Report problems",
  share: (part, all) => `${count(part)} of ${count(all)}`,
  none: "No stations",
  noneText: "A station is a gateway with an uplink to this cluster. To enrol one, run this on the gateway:",
  example: "ssh hq dunlin invite --station ps07 |\n  dunlin init --uplink-invitation -",
};

// In the order of the server's list.
const tones = { silent: "bad", critical: "bad", offline: "warn", warning: "warn", unknown: "warn", unseen: undefined, ok: "good" };

function stationTable() {
  const alerts = (station) => (station.alerts.length > 0 ? h("div", {}, station.alerts.map(({ message }) => h("div", { class: "small" }, message))) : "–");
  const columns = [
    { heading: words.name, class: "short", value: ({ name }) => name, cell: ({ name }) => h("strong", {}, name) },
    { heading: words.state, value: ({ state }) => Object.keys(tones).indexOf(state), cell: ({ state }) => badge(state, tones[state]) },
    { heading: texts.since, class: "short", value: ({ since }) => since, cell: ({ since }) => age(since) },
    { heading: texts.release, class: "short", value: ({ release }) => release, cell: ({ release }) => release ?? "–" },
    { heading: texts.backlog, class: "number", value: (station) => station.queued_messages, cell: ({ queued_messages: queued }) => (queued === undefined ? "–" : count(queued)) },
    { heading: texts.monthly, class: "number", value: (station) => station.bytes_per_month, cell: (station) => billed(station.bytes_per_month) },
    { heading: texts.alerts, cell: alerts },
  ];
  return dataTable(texts.title, columns, { empty: texts.none });
}

function tiles(stations) {
  const number = (...states) => stations.filter(({ state }) => states.includes(state)).length;
  const tone = (bad, warn) => (number(bad) > 0 ? "bad" : number(warn) > 0 ? "warn" : undefined);
  return stats(
    stat(texts.well, texts.share(number("ok"), stations.length)),
    stat(texts.away, count(number("silent", "offline", "unseen")), { tone: tone("silent", "offline") }),
    stat(texts.unwell, count(number("critical", "warning")), { tone: tone("critical", "warning") }),
    stat(texts.monthly, billed(stations.reduce((total, station) => total + (station.bytes_per_month ?? 0), 0)))
  );
}

export function show(main, parameters, view) {
  const [missing, totals] = [h("div"), h("div")];
  const table = stationTable();
  const list = h("div", { hidden: true }, card(null, { flush: true }, table.element));
  const example = h("pre", { class: "code bridges-example" }, texts.example);
  const empty = h("div", { hidden: true }, card(null, { flush: true }, emptyState(texts.none, texts.noneText, { icon: "stations", action: example })));
  fill(main, pageHeader(texts.title, { description: texts.description }), missing, h("div", { class: "dashboard" }, totals, list, empty));
  view.repeat(5, async () => {
    const { items, nodes } = await ask("stations", {}, view.signal);
    list.hidden = items.length === 0;
    empty.hidden = items.length > 0;
    fill(missing, missingNotes(nodes));
    fill(totals, items.length > 0 && tiles(items));
    table.update(items);
  });
}
