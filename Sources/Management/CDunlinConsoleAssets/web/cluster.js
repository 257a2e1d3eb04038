// The cluster's nodes as a table and as a map of their links.

import { toneOf } from "./alerts.js";
import { h, link, svg } from "./dom.js";
import { bytes, count, duration, plural } from "./format.js";
import { dataTable } from "./table.js";
import { badge } from "./ui.js";
import { words } from "./words.js";

export const texts = {
  nodes: "Nodes",
  healthy: "healthy",
  unknown: "unknown",
  silent: "not responding",
  dead: "dead",
  left: "left",
  stopped: "stopped",
  alerts: ["alert", "alerts"],
  holds: (address) => `holds ${address}`,
  replicas: "Replicated to",
  inSync: (name) => `${name} in sync`,
  behind: (name) => `${name} not in sync`,
  noReplica: "none",
  clients: "Connections",
  offline: "Offline",
  queued: "Queued",
  memory: "Memory",
  uptime: "Uptime",
  version: "Version",
  map: "Cluster links",
  links: { good: "linked", warn: "relayed", bad: "no link" },
};

const mapNodesMax = 8;
const toneOrder = ["bad", "warn", undefined, "good"];

export const nodeLink = (name) => h("a", { href: link("node", { name }) }, words.nodeName(name));

/** The `text` and `tone` of a node's badge. */
export function nodeState({ name, status, membership }, alerts) {
  const own = alerts.items.filter(({ node }) => node === name);
  const has = (kind) => own.some((alert) => alert.kind === kind);
  if (!status && has("member_stopped")) return { text: texts.stopped, tone: "warn" };
  if (!status && membership === "left") return { text: texts.left };
  if (membership === "dead" || has("member_dead")) return { text: texts.dead, tone: "bad" };
  if (!status || has("member_unresponsive")) return { text: texts.silent, tone: "bad" };
  if (own.length > 0) return { text: plural(own.length, texts.alerts), tone: toneOf(own) };
  const isKnown = alerts.isCurrent && !alerts.nodes.some((missing) => missing.name === name);
  return isKnown ? { text: texts.healthy, tone: "good" } : { text: texts.unknown };
}

/** One row per node, ordered by name. Live members that are not brokers, such as Serf agents, are omitted. */
export function nodeRows({ items, nodes }, members, alerts) {
  const statuses = new Map(items.map((status) => [status.node.name, status]));
  const absent = new Map(members.filter(({ state }) => state !== "alive").map(({ name, state }) => [name, state]));
  // A node that has restarted remembers stopped members, but no longer lists them as members.
  for (const { kind, node } of alerts.items) if (kind === "member_stopped" && !statuses.has(node)) absent.set(node, "left");
  const names = new Set([...statuses.keys(), ...nodes.map(({ name }) => name), ...absent.keys()]);
  return [...names]
    .sort(new Intl.Collator(words.language, { numeric: true }).compare)
    .map((name) => ({ name, status: statuses.get(name), membership: absent.get(name) }))
    .map((row) => ({ ...row, ...nodeState(row, alerts) }));
}

export function replicaBadges({ replicas }) {
  const badges = (replicas?.backups ?? []).map(({ name, in_step: isInSync }) =>
    isInSync ? badge(texts.inSync(name), "good") : badge(texts.behind(name), "warn")
  );
  return badges.length > 0 ? h("span", { class: "cluster-replicas" }, badges) : h("span", { class: "weak" }, texts.noReplica);
}

function nameCell({ name, status }) {
  const virtual = status?.virtual_address;
  return virtual?.holders.includes(name) ? h("span", {}, nodeLink(name), " ", badge(texts.holds(virtual.address))) : nodeLink(name);
}

export function nodeTable() {
  const number = (heading, read, format) => ({
    heading,
    class: "number",
    value: ({ status }) => (status ? read(status) : -1),
    cell: ({ status }) => (status ? format(read(status)) : "–"),
  });
  const columns = [
    { heading: words.node, value: ({ name }) => name, cell: nameCell },
    { heading: words.state, value: ({ tone }) => toneOrder.indexOf(tone), cell: ({ text, tone }) => badge(text, tone) },
    { heading: texts.replicas, cell: ({ status }) => (status ? replicaBadges(status) : "–") },
    number(texts.clients, ({ broker }) => broker.clients_connected, count),
    number(texts.offline, ({ broker }) => broker.clients_disconnected, count),
    number(texts.queued, ({ broker }) => broker.queued_messages, count),
    number(texts.memory, ({ broker }) => broker.resident_bytes, bytes),
    number(texts.uptime, ({ node }) => node.uptime_seconds, duration),
    { heading: texts.version, class: "short", value: ({ status }) => status?.node.release ?? "", cell: ({ status }) => status?.node.release ?? "–" },
  ];
  return dataTable(texts.nodes, columns, { empty: words.loading, sort: { key: words.state, descending: false } });
}

/** "good" for a direct link, "warn" if another node relays it, and otherwise "bad". */
export function linkTone(peer) {
  if (peer?.state !== "connected") return "bad";
  return peer.via || peer.incoming_via ? "warn" : "good";
}

function linkBetween(one, other) {
  const tones = [[one, other], [other, one]].map(([from, to]) => linkTone(from.status?.links?.peers.find(({ name }) => name === to.name)));
  return toneOrder.find((tone) => tones.includes(tone));
}

/** Draws the nodes in a circle. Returns nothing for a single node, or for too many to tell their links apart. */
export function linkMap(allRows) {
  const rows = allRows.filter(({ membership }) => membership !== "left");
  if (rows.length < 2 || rows.length > mapNodesMax) return undefined;
  const places = rows.map((_, index) => {
    const angle = (2 * Math.PI * index) / rows.length - (rows.length === 2 ? Math.PI : Math.PI / 2);
    return [145 * Math.cos(angle), (rows.length > 5 ? 115 : 90) * Math.sin(angle)];
  });
  const lines = places.map(([x1, y1], one) =>
    places.slice(0, one).map(([x2, y2], other) => svg("line", { x1, y1, x2, y2, class: linkBetween(rows[one], rows[other]) }))
  );
  const boxes = rows.map(({ name, tone }, index) => {
    const [x, y] = places[index];
    const label = svg("text", { x, y: y + 4 }, name.length > 13 ? `${name.slice(0, 6)}…${name.slice(-6)}` : name);
    return svg("g", { class: tone ?? "weak" }, svg("title", {}, name), svg("rect", { x: x - 52, y: y - 15, width: 104, height: 30, rx: 15 }), label);
  });
  const heights = places.map(([, y]) => y);
  const [top, bottom] = [Math.min(...heights) - 24, Math.max(...heights) + 24];
  const legend = Object.entries(texts.links).map(([tone, text]) =>
    h("span", {}, svg("svg", { width: 26, height: 8, "aria-hidden": "true" }, svg("line", { x1: 0, x2: 26, y1: 4, y2: 4, class: tone })), ` ${text}`)
  );
  const drawing = svg("svg", { viewBox: `-200 ${top} 400 ${bottom - top}`, role: "img", "aria-label": texts.map }, lines, boxes);
  return h("div", { class: "cluster-map" }, drawing, h("p", { class: "weak small" }, legend));
}
