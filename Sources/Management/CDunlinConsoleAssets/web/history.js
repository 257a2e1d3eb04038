// Totals and charts from the history that the nodes keep.

import { ask } from "./api.js";
import { chart } from "./chart.js";
import { fill, h, link } from "./dom.js";
import { count } from "./format.js";
import { card, segmented, stat, stats } from "./ui.js";
import { words } from "./words.js";

export const texts = {
  title: "Activity",
  range: "Time range",
  hour: "Last hour",
  day: "Last day",
  messages: "Messages per second",
  received: "In",
  sent: "Out",
  dropped: "Dropped",
  connections: "Connections",
  subscriptions: "Subscriptions",
  queued: "Queued messages",
  retained: "Retained messages",
  messagesIn: "Messages in",
  messagesOut: "Messages out",
  perSecond: "per second",
  topPublishers: "Top publishers",
  offline: (number) => `${count(number)} offline ${number === 1 ? "session" : "sessions"}`,
  allSessions: "of all clients",
  waiting: "waiting or in flight",
  perTopic: "one per topic",
  empty: "Waiting for the first sample",
  missing: (names) => `The totals and the latest chart values do not include ${names.join(", ")}. Sessions that were taken over count on their new node.`,
  unavailable: (name) => `No history is available from ${name}.`,
  since: (time) => `Recorded since ${time}.`,
  partial: (time) => `Some values up to ${time} do not include every node.`,
};

const gauges = ["connections", "subscriptions", "queued", "retained"];
/** A short history is stretched, but the time axis covers at least this many points. */
const pointsMin = 6;
const timeOfDay = new Intl.DateTimeFormat(words.language, { timeStyle: "short" });

/** Keeps two significant digits of small rates, so that a single dropped message does not show as 0. */
function rate(value) {
  if (!Number.isFinite(value)) return "–";
  return value < 10 ? String(Number(value.toPrecision(2))) : count(value);
}

/** Adds up the nodes' statuses. Every node has all retained messages, so those are not summed. */
export function totalsOf(statuses) {
  const sum = (read) => statuses.reduce((total, { broker }) => total + read(broker), 0);
  return {
    connections: sum((broker) => broker.clients_connected),
    sessions: sum((broker) => broker.clients_disconnected),
    subscriptions: sum((broker) => broker.subscriptions + broker.shared_subscriptions),
    queued: sum((broker) => broker.queued_messages),
    retained: Math.max(0, ...statuses.map(({ broker }) => broker.retained_messages)),
  };
}

function tiles(totals, series, node) {
  const total = (name, detail, href) => stat(texts[name], count(totals[name]), { detail, href });
  const latest = (label, name) => stat(label, rate(series?.[name].at(-1)), { detail: texts.perSecond, href: link("clients", { sort: name, node }) });
  return stats(
    total("connections", texts.offline(totals.sessions), link("clients", { node })),
    total("subscriptions", texts.allSessions, link("subscriptions", { node })),
    total("queued", texts.waiting, link("clients", { sort: "queued", node })),
    total("retained", texts.perTopic, link("retained")),
    latest(texts.messagesIn, "received"),
    latest(texts.messagesOut, "sent")
  );
}

/**
 * Returns the elements `totals` and `charts` for the cluster or one `node`. `refresh` loads the history. `showStatuses`
 * takes the statuses from which the view draws its other numbers, so that the totals always agree with them.
 */
export function historyPanel(view, { node, range: initialRange, onrange }) {
  let range = initialRange === "day" ? "day" : "hour";
  const [totals, note] = [h("div"), h("p", { class: "history-note weak small" })];
  const traffic = chart(texts.messages, { empty: texts.empty, format: rate, height: 160 });
  const levels = gauges.map((name) => chart(texts[name], { empty: texts.empty, format: count, integers: true, height: 104 }));

  let current, latest;
  function drawTotals() {
    if (!current) return;
    const missing = latest?.nodes.map(({ name }) => words.nodeName(name)) ?? [];
    const remark = charts.hidden ? texts.unavailable(words.nodeName(node)) : missing.length > 0 && texts.missing(missing);
    fill(totals, tiles(current, latest?.series, node), remark && h("p", { class: "history-note weak small" }, remark));
  }

  function showStatuses(statuses) {
    current = totalsOf(statuses);
    drawTotals();
  }

  function draw({ series, end, interval_seconds: interval, partial }) {
    const last = series.connections.length - 1;
    const timeOf = (index) => 1000 * (end - (last - index) * interval);
    const line = (name, tone) => ({ name: texts[name], tone, points: series[name].map((value, index) => ({ time: timeOf(index), value })) });
    const first = series.connections.findIndex(Number.isFinite);
    const span = { from: timeOf(Math.min(first, last - pointsMin)), to: timeOf(last) };
    const drops = series.dropped.some((value) => value > 0) ? [line("dropped", "bad")] : [];
    traffic.draw([line("received"), line("sent"), ...drops], span);
    gauges.forEach((name, index) => levels[index].draw([line(name)], span));
    fill(
      note,
      first > 0 && `${texts.since(timeOfDay.format(timeOf(first)))} `,
      partial.length > 0 && texts.partial(timeOfDay.format(timeOf(Math.max(...partial))))
    );
  }

  async function refresh() {
    const requested = range;
    const load = (name) => ask("history", { range: name, node }, view.signal);
    // The current rates always come from the finer series.
    const [hour, day] = await Promise.all([load("hour"), requested === "day" && load("day")]);
    latest = hour;
    charts.hidden = false;
    drawTotals();
    if (requested === range) draw(day || hour);
  }

  /** Replaces the charts of `node` with a note. */
  function showUnavailable() {
    latest = undefined;
    charts.hidden = true;
    drawTotals();
  }

  function choose(value) {
    range = value;
    onrange(value);
    refresh().catch((error) => view.signal.aborted || view.say(error.message));
  }

  const actions = [
    h("a", { href: link("clients", { sort: "received", node }) }, texts.topPublishers),
    segmented(texts.range, [["hour", texts.hour], ["day", texts.day]], range, choose),
  ];
  const charts = card(texts.title, { actions }, h("div", { class: "history-charts" }, [traffic, ...levels].map(({ element }) => element)), note);
  return { totals, charts, refresh, showStatuses, showUnavailable };
}
