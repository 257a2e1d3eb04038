// The cluster's bridges to other brokers, with their backlogs.

import { alertCard, watchAlerts } from "./alerts.js";
import { act, ask } from "./api.js";
import { nodeLink } from "./cluster.js";
import { fill, h } from "./dom.js";
import { age, billed, bytes, count, plural } from "./format.js";
import { queueLink } from "./listing.js";
import { dataTable } from "./table.js";
import { badge, card, emptyState, missingNotes, pageHeader, stat, stats } from "./ui.js";
import { words } from "./words.js";

export const texts = {
  title: "Bridges",
  description: "Connections to other MQTT brokers. Outgoing messages stay in the backlog until the remote broker acknowledges them.",
  states: { connected: "connected", connecting: "connecting", orphaned: "orphaned" },
  address: "Remote broker",
  connected: "Connected",
  backlog: "Backlog",
  sent: "Sent",
  received: "Received",
  rejected: "Rejected",
  dropped: "Dropped",
  wire: "On the wire",
  monthly: (number) => `${billed(number)} in 30 days`,
  compressed: "compressed",
  share: (part, all) => `${part} of ${all}`,
  counters: "Rejected messages could not be accepted by their destination; queued ones are kept as dead letters. Dropped messages were discarded before they were sent. Counters reset when a node restarts.",
  none: "No bridges",
  noneText: "A bridge forwards topics to and from another broker, and queues messages during an outage. To add one, start a node with these flags:",
  example: "--uplink-to mqtts://hq.example.org \\\n--uplink-client-id gateway-7 \\\n--uplink-out 'plant/#'",
  deadLetters: ({ bridge, count: number }) => `${bridge}: ${plural(number, ["dead letter", "dead letters"])}`,
  deadColumns: ["Age", "Topic", "Size", "Reason"],
  oldest: (number) => `These are the oldest ${number}.`,
  retry: "Retry",
  retrying: (number) => `Moving ${plural(number, ["dead letter", "dead letters"])} to the end of the queue.`,
  unknown: "The nodes that responded have no bridges.",
};

function stateBadge({ state, error }) {
  return badge(texts.states[state] ?? state, state === "connected" && !error ? "good" : "warn");
}

export function bridgeTable() {
  const remote = ({ address, compressed, error }) => h("div", {}, h("span", { class: "mono" }, address ?? "–"), compressed && h("div", { class: "weak small" }, texts.compressed), error && h("div", { class: "weak small" }, error));
  const backlog = (bridge) => queueLink(`$bridge/${bridge.name}`, count(bridge.queued_messages), h("span", { class: "weak" }, ` (${bytes(bridge.queued_bytes)})`));
  const wire = (bridge) => h("div", {}, billed(bridge.wire_bytes), bridge.bytes_per_month != null && h("div", { class: "weak small" }, texts.monthly(bridge.bytes_per_month)));
  const counter = (name) => ({ heading: texts[name], class: "number", value: (bridge) => bridge[name], cell: (bridge) => count(bridge[name]) });
  const columns = [
    { heading: words.name, class: "short", value: ({ name }) => name, cell: ({ name }) => h("strong", {}, name) },
    { heading: words.state, value: ({ state }) => state, cell: stateBadge },
    { heading: words.node, class: "short", value: ({ node }) => node, cell: ({ node }) => nodeLink(node) },
    { heading: texts.address, value: ({ address }) => address ?? "", cell: remote },
    { heading: texts.backlog, class: "number", value: (bridge) => bridge.queued_messages, cell: backlog },
    ...["sent", "received", "rejected", "dropped"].map(counter),
    { heading: texts.wire, class: "number", value: (bridge) => bridge.wire_bytes ?? 0, cell: wire },
  ];
  return dataTable(texts.title, columns, { empty: texts.none });
}

function tiles(bridges) {
  const sum = (name) => bridges.reduce((total, bridge) => total + bridge[name], 0);
  const connected = bridges.filter(({ state }) => state === "connected").length;
  return stats(
    stat(texts.connected, texts.share(connected, bridges.length), { tone: connected < bridges.length ? "warn" : undefined }),
    stat(texts.backlog, count(sum("queued_messages")), { detail: bytes(sum("queued_bytes")) }),
    stat(texts.sent, count(sum("sent"))),
    stat(texts.received, count(sum("received")))
  );
}

function deadLetterCard(letters, mayOperate, view) {
  const retry = () => act("POST", "dead-letters", { bridge: letters.bridge }).then((answer) => texts.retrying(answer.count), (error) => error.message);
  const actions = mayOperate && h("button", { "data-key": `retry ${letters.bridge}`, onclick: async () => view.say(await retry()) }, texts.retry);
  const cells = [({ time }) => age(time), ({ topic }) => h("span", { class: "mono" }, topic), (letter) => bytes(letter.bytes), ({ reason }) => reason];
  const list = dataTable(texts.deadLetters(letters), texts.deadColumns.map((heading, index) => ({ heading, cell: cells[index] })));
  list.update(letters.items);
  const rest = letters.items.length < letters.count && h("p", { class: "weak small" }, texts.oldest(letters.items.length));
  return h("div", {}, card(texts.deadLetters(letters), { flush: true, actions }, list.element), rest);
}

export async function show(main, parameters, view) {
  const mayOperate = (await ask("session", {}, view.signal)).right === "operate";
  const [missing, alerts, totals, deadLetters] = [h("div"), h("div"), h("div"), h("div", { class: "stack" })];
  const table = bridgeTable();
  const list = h("div", { hidden: true }, card(null, { flush: true }, table.element), h("p", { class: "weak small" }, texts.counters));
  const example = h("pre", { class: "code bridges-example" }, texts.example);
  const empty = h("div", { hidden: true }, card(null, { flush: true }, emptyState(texts.none, texts.noneText, { icon: "bridges", action: example })));
  fill(main, pageHeader(texts.title, { description: texts.description }), missing, h("div", { class: "dashboard" }, alerts, totals, list, deadLetters, empty));
  watchAlerts(view, ({ items }) => fill(alerts, alertCard(items.filter(({ kind }) => kind.startsWith("bridge_")))));
  view.repeat(2, async () => {
    const { items, nodes } = await ask("bridges", {}, view.signal);
    list.hidden = items.length === 0;
    empty.hidden = items.length > 0 || nodes.length > 0;
    fill(missing, missingNotes(nodes), list.hidden && empty.hidden && h("p", { class: "weak" }, texts.unknown));
    fill(totals, items.length > 0 && tiles(items));
    table.update(items);
    const lists = await Promise.all(items.filter((bridge) => bridge.dead_letters > 0).map(({ name }) => ask("dead-letters", { bridge: name }, view.signal)));
    fill(deadLetters, lists.map((letters) => deadLetterCard(letters, mayOperate, view)));
  });
}
