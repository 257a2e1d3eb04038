// The cluster's health, failovers, totals, nodes, history and bridges.

import { alertList, texts as alertTexts, toneOf, watchAlerts } from "./alerts.js";
import { ask } from "./api.js";
import { bridgeTable, texts as bridgeTexts } from "./bridges.js";
import { linkMap, nodeRows, nodeTable, texts as clusterTexts } from "./cluster.js";
import { connectCard } from "./connect.js";
import { fill, h, link } from "./dom.js";
import { failoverNotes } from "./failovers.js";
import { clock, count, plural } from "./format.js";
import { historyPanel, totalsOf } from "./history.js";
import { summaryLink } from "./protection.js";
import { card, icon, missingNotes, pageHeader } from "./ui.js";
import { words } from "./words.js";

export const texts = {
  checking: "Checking the cluster…",
  healthy: (nodes, clients) => `Healthy: ${nodes}, ${clients} connected`,
  attention: (number) => (number === 1 ? "1 alert needs attention" : `${count(number)} alerts need attention`),
  allAlerts: (number) => `Show all ${count(number)} alerts`,
  nodes: ["node", "nodes"],
  events: "Recent events",
  allEvents: "All events",
  noEvents: "Connections, disconnections and membership changes appear here.",
};

const alertsShown = 5;
const eventsShown = 8;

/** The tone, icon and text of the headline. "Healthy" requires current responses from every node. */
function headline(alerts, statuses) {
  if (alerts.isCurrent && alerts.items.length > 0) return [toneOf(alerts.items), "warning", texts.attention(alerts.items.length)];
  if (alerts.isLoading || (alerts.isCurrent && !statuses)) return ["weak", "info", texts.checking];
  if (!alerts.isCurrent || alerts.nodes.length > 0 || statuses.nodes.length > 0) return ["weak", "info", alertTexts.unknown];
  const clients = totalsOf(statuses.items).connections;
  return ["good", "check", texts.healthy(plural(statuses.items.length, texts.nodes), plural(clients, words.clients))];
}

export function show(main, { range }, view) {
  const [heading, alertRows, missing, map, events] = [h("h2"), h("div"), h("div"), h("div"), h("div")];
  const [protection, failovers, connect] = [h("div", { hidden: true }), h("div"), connectCard()];
  const activity = historyPanel(view, { range, onrange: (value) => history.replaceState(null, "", link("overview", { range: value })) });
  const [nodes, bridges] = [nodeTable(), bridgeTable()];
  const bridgeCard = card(bridgeTexts.title, { flush: true }, bridges.element);
  const mapCard = card(clusterTexts.map, {}, map);
  const eventCard = card(texts.events, { actions: h("a", { href: link("log") }, texts.allEvents) }, events);
  bridgeCard.hidden = mapCard.hidden = true;
  const sections = [
    h("section", { class: "health" }, heading, failovers, alertRows, protection),
    missing,
    connect.element,
    activity.totals,
    card(clusterTexts.nodes, { flush: true }, nodes.element),
    activity.charts,
    bridgeCard,
    h("div", { class: "dashboard-columns" }, eventCard, mapCard),
  ];
  fill(main, pageHeader(words.views.overview), h("div", { class: "dashboard" }, sections));

  let alerts, statuses, members;
  function draw() {
    const [tone, symbol, text] = headline(alerts, statuses);
    fill(heading, icon(symbol), text).className = tone;
    if (!statuses) return;
    // A node that is alone cannot fail over, whatever its subscribers do.
    protection.hidden = statuses.items.length < 2;
    fill(missing, missingNotes([...new Map([...alerts.nodes, ...statuses.nodes].map((node) => [node.name, node])).values()]));
    const rows = nodeRows(statuses, members, alerts);
    nodes.update(rows);
    activity.showStatuses(statuses.items);
    fill(failovers, failoverNotes(rows));
    connect.update(statuses);
    mapCard.hidden = !fill(map, linkMap(rows)).hasChildNodes();
  }

  watchAlerts(view, (state) => {
    alerts = state;
    const { length } = alerts.items;
    const more = length > alertsShown && h("a", { class: "health-more", href: link("alerts") }, texts.allAlerts(length));
    fill(alertRows, alertList(alerts.items.slice(0, alertsShown)), more);
    draw();
  });
  view.repeat(2, async () => {
    const answer = await ask("nodes", {}, view.signal);
    members = answer.items.some((item) => item.gossip) ? (await ask("members", {}, view.signal)).members : [];
    statuses = answer;
    draw();
    const items = answer.items.some((item) => item.bridges) ? (await ask("bridges", {}, view.signal)).items : [];
    bridgeCard.hidden = items.length === 0;
    bridges.update(items);
  });
  view.repeat(10, async () => {
    const summary = await ask("protection", {}, view.signal);
    fill(protection, summary.nodes.length === 0 && summaryLink(summary));
  });
  view.repeat(3, activity.refresh);
  view.repeat(5, async () => {
    const { items } = await ask("events", { limit: eventsShown }, view.signal);
    fill(events, items.length > 0 ? showEvents(items.slice(-eventsShown).reverse()) : h("p", { class: "weak" }, texts.noEvents));
  });
}

/** Lists events, with links to their clients other than `currentClient`. */
export function showEvents(items, currentClient) {
  const row = ({ time, node, text, client }) => {
    const target = client && client !== currentClient && { href: link("client", { id: client }), "data-key": `${time}${text}` };
    return h("li", {}, h("span", { class: "weak" }, `${clock(time)} ${words.nodeName(node)} `), target ? h("a", target, text) : h("span", {}, text));
  };
  return h("ul", { class: "plain event-list" }, items.map(row));
}
