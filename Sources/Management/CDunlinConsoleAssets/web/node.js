// One node: its alerts, load, replicas, links and settings, and whether it is safe to restart.

import { alertCard, toneOf, watchAlerts } from "./alerts.js";
import { act, ask } from "./api.js";
import { linkTone, nodeLink, nodeState, replicaBadges, texts as clusterTexts } from "./cluster.js";
import { check, facts, fill, h, link } from "./dom.js";
import { bytes, count, duration, plural } from "./format.js";
import { historyPanel } from "./history.js";
import { dataTable } from "./table.js";
import { badge, card, emptyState, pageHeader } from "./ui.js";
import { words } from "./words.js";

export const texts = {
  mayStop: "Safe to restart?",
  yes: (clients, servers) => `Yes: ${new Intl.ListFormat("en").format(servers)} can take over its ${clients}.`,
  yesAlone: "Yes: this node has no clients.",
  no: "Not at the moment:",
  unknown: "Unknown, because the data is out of date.",
  drain: "Drain and stop",
  sure: (name) => `${name} will redirect its clients to other nodes and shut down. Continue?`,
  drained: "The node is draining and will shut down. Whether it restarts depends on its service manager.",
  unavailable: "No data from this node",
  unavailableText: "It is stopped, unreachable or not a member of this cluster. This view updates when it responds.",
  details: "Details",
  queueSize: "Size of queues",
  dropped: "Dropped messages",
  refused: "Refused requests",
  limits: "Limits reached",
  errors: "Client errors",
  events: "Other events",
  none: "none",
  listeners: "Addresses",
  certificates: "Certificates",
  daysLeft: (days, date) => `${["less than a day", "1 day"][days] ?? `${days} days`} left, until ${date}`,
  expired: (date) => `expired on ${date}`,
  replication: "Replication",
  noReplication: "This node does not replicate its sessions.",
  copies: "Stores replicas of",
  promoted: "Promoted replicas",
  incomplete: "incomplete",
  sessions: ["session", "sessions"],
  links: "Links",
  trip: "Round trip",
  settings: "Settings",
  defaults: "Show defaults",
  from: "Source",
  standard: "default",
  allDefaults: "All settings have their default values.",
  noSettings: "This node is configured by the application that embeds it.",
  log: "View log",
};

export function show(main, { name = "", range }, view) {
  view.title(name);
  const [state, alertRows, verdict, details, replication, addresses] = [h("span"), h("div"), h("div"), h("div"), h("div"), h("div")];
  const unknown = h("p", { class: "weak" }, texts.unknown);
  const activity = historyPanel(view, { node: name, range, onrange: (value) => history.replaceState(null, "", link("node", { name, range: value })) });
  const [links, settings] = [linkTable(), h("div")];
  const linkCard = card(texts.links, { flush: true }, links.element);
  const content = h("div", { class: "dashboard", hidden: true }, [
    activity.totals,
    h("div", { class: "dashboard-columns" }, card(texts.mayStop, {}, verdict, unknown), card(texts.details, {}, details)),
    activity.charts,
    h("div", { class: "dashboard-columns" }, card(texts.replication, {}, replication), card(texts.listeners, {}, addresses)),
    linkCard,
    settings,
  ]);
  const unavailable = h("div", { hidden: true }, card(null, { flush: true }, emptyState(texts.unavailable, texts.unavailableText, { icon: "node" })));
  const actions = h("a", { class: "button", href: link("log", { show: "log", node: name }) }, texts.log);
  const header = pageHeader(`${words.node} ${words.nodeName(name)}`, { badges: state, actions, back: [words.views.overview, link("overview")] });
  fill(main, header, h("div", { class: "dashboard" }, alertRows, unavailable, content));

  let alerts, row, session;
  const ownAlerts = () => alerts.items.filter(({ node }) => node === name);
  function drawState() {
    const { text, tone } = nodeState(row, alerts);
    fill(state, badge(text, tone));
  }

  watchAlerts(view, (value) => {
    alerts = value;
    fill(alertRows, alertCard(ownAlerts()));
    if (row) drawState();
  });
  view.onStale((isStale) => {
    verdict.hidden = isStale;
    unknown.hidden = !isStale;
  });
  view.repeat(3, async () => {
    const status = (await ask("nodes", {}, view.signal)).items.find((item) => item.node.name === name);
    if (status?.node.boot_epoch !== row?.status?.node.boot_epoch) fill(settings);
    row = { name, status };
    drawState();
    content.hidden = !status;
    unavailable.hidden = Boolean(status);
    if (!status) return;
    activity.showStatuses([status]);
    fill(details, showDetails(status));
    fill(replication, showReplication(status));
    fill(addresses, showAddresses(status.node, ownAlerts()));
    linkCard.hidden = !status.links?.peers.length;
    links.update(status.links?.peers ?? []);
    await activity.refresh().catch(activity.showUnavailable);
    // The node can fail between two requests.
    const answer = await ask("drain", { node: name }, view.signal).catch((error) => error);
    if (answer instanceof Error) return fill(verdict, h("p", { class: "note bad" }, answer.message));
    session ??= await ask("session", {}, view.signal);
    fill(verdict, showVerdict(answer, session.right === "operate", view));
    if (!settings.hasChildNodes()) fill(settings, settingsCard(await ask("settings", { node: name }, view.signal)));
  });
}

function showVerdict({ node, possible, reasons, clients, away, servers }, mayOperate, view) {
  const all = clients + away;
  const yes = all === 0 ? texts.yesAlone : texts.yes(plural(all, words.clients), servers);
  const drain = async () => {
    if (!confirm(texts.sure(node))) return;
    const answer = await act("POST", "drain", { node }).catch((error) => error);
    view.say(answer instanceof Error ? answer.message : texts.drained);
  };
  return [
    h("p", { class: `node-verdict ${possible ? "good" : "bad"}` }, possible ? yes : texts.no),
    reasons.length > 0 && h("ul", {}, reasons.map((reason) => h("li", {}, reason))),
    mayOperate && h("button", { class: "danger", onclick: drain, "data-key": "drain" }, texts.drain),
  ];
}

function showDetails({ node, broker }) {
  const sum = (counters) => count(Object.values(counters).reduce((total, number) => total + number, 0));
  const list = (counters = {}) =>
    Object.entries(counters).filter(([, number]) => number > 0).map(([name, number]) => `${name.replaceAll("_", " ")} ${count(number)}`).join(", ");
  const [limits, errors, events] = [list(broker.limits), list(broker.errors), list(broker.events)];
  return facts(
    [clusterTexts.uptime, duration(node.uptime_seconds)],
    [clusterTexts.version, node.release],
    [clusterTexts.memory, bytes(broker.resident_bytes)],
    [texts.queueSize, bytes(broker.queued_bytes)],
    [texts.dropped, sum(broker.dropped)],
    [texts.refused, sum(broker.refused)],
    [texts.limits, limits || texts.none],
    errors && [texts.errors, errors],
    events && [texts.events, events]
  );
}

function showReplication(status) {
  if (!status.replicas) return h("p", { class: "weak" }, texts.noReplication);
  const { copies = [], stand_ins: promoted = [] } = status.replicas;
  const line = ({ owner, sessions, whole }) =>
    h("div", {}, nodeLink(owner), `: ${plural(sessions, texts.sessions)} `, whole === false && badge(texts.incomplete, "warn"));
  return facts(
    [clusterTexts.replicas, replicaBadges(status)],
    [texts.copies, copies.length > 0 ? copies.map(line) : texts.none],
    promoted.length > 0 && [texts.promoted, promoted.map(line)]
  );
}

function showAddresses({ listeners, certificate_expiry: expiries = {} }, alerts) {
  const certificates = Object.entries(expiries).map(([listener, expiry]) => {
    const days = Math.floor((expiry - Date.now() / 1000) / 86400);
    const date = new Date(1000 * expiry).toISOString().slice(0, 10);
    const own = alerts.filter(({ kind, subject }) => kind === "certificate_expiring" && subject === listener);
    return [listener, h("span", { class: own.length > 0 && toneOf(own) }, days < 0 ? texts.expired(date) : texts.daysLeft(days, date))];
  });
  return [
    facts(...Object.entries(listeners).sort().map(([listener, address]) => [listener, h("span", { class: "mono" }, address)])),
    certificates.length > 0 && [h("h3", {}, texts.certificates), facts(...certificates)],
  ];
}

function linkTable() {
  const state = (peer) => h("div", {}, badge(clusterTexts.links[linkTone(peer)], linkTone(peer)), peer.reason && h("div", { class: "weak small" }, peer.reason));
  const trip = ({ round_trip_ms: time }) => (time === undefined ? "–" : `${time.toFixed(1)} ${words.units.millisecond}`);
  const columns = [
    { heading: words.node, value: ({ name }) => name, cell: ({ name }) => nodeLink(name) },
    { heading: words.state, value: linkTone, cell: state },
    { heading: texts.trip, class: "number", value: (peer) => peer.round_trip_ms ?? -1, cell: trip },
    { heading: clusterTexts.queued, class: "number", value: (peer) => peer.queued_messages, cell: (peer) => count(peer.queued_messages) },
  ];
  return dataTable(texts.links, columns, { empty: texts.none });
}

function settingsCard({ settings }) {
  const columns = [
    { heading: words.name, value: ({ setting }) => setting, cell: ({ setting }) => setting },
    { heading: words.value, cell: ({ value }) => h("span", { class: "mono" }, value ?? "–") },
    { heading: texts.from, class: "short", value: ({ from }) => from ?? texts.standard, cell: ({ from }) => from ?? texts.standard },
  ];
  const table = dataTable(texts.settings, columns, { empty: settings.length > 0 ? texts.allDefaults : texts.noSettings });
  const explicit = settings.filter(({ from }) => from);
  const actions = check(texts.defaults, "defaults");
  actions.addEventListener("change", ({ target }) => table.update(target.checked ? settings : explicit));
  table.update(explicit);
  return card(texts.settings, { flush: true, actions }, table.element);
}
