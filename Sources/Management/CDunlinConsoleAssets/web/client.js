// One client: its connection, session, subscriptions and events, with tools to inspect and disconnect it.

import { act, ask, listen } from "./api.js";
import { choice, entries, facts, field, fill, h, link, save } from "./dom.js";
import { addBan, outcome } from "./editor.js";
import { age, amount, bytes, bytesASecond, clock, count, duration, payload, plural } from "./format.js";
import { filterLink, stateBadge } from "./listing.js";
import { showEvents } from "./overview.js";
import { exposure, texts as protectionTexts } from "./protection.js";
import { dataTable } from "./table.js";
import { card, missingNotes, pageHeader, stat, stats } from "./ui.js";
import { words } from "./words.js";

const texts = {
  connected: (node, time) => `Connected to ${node} for ${time}`,
  away: (node, time) => `Offline for ${time}; session stored on ${node}`,
  unknown: "This client has no connection or session on any node. Its recent events are listed below.",
  version: "MQTT",
  listener: "Listener",
  keepAlive: "Keep alive",
  forever: "never",
  flight: "In flight",
  subscriptions: "Subscriptions",
  shown: (shown, all) => `Showing the first ${shown} of ${all}.`,
  noSubscriptions: "No subscriptions.",
  filter: "Filter",
  qos: "QoS",
  send: "Send a message",
  may: "Check permissions",
  what: "Action",
  publish: "publish to",
  subscribe: "subscribe to",
  ask: "Check",
  access: {
    allowed: "Allowed.",
    denied: "Denied: a role or ACL rule denies it, or none allows it.",
    undecided: "The embedding application decides on each request.",
  },
  disconnect: "Disconnect",
  keepOut: "Ban duration",
  times: [["", "no ban"], ["60", "1 minute"], ["300", "5 minutes"], ["3600", "1 hour"], ["86400", "1 day"]],
  endSession: "Also delete the session",
  remove: "Delete session",
  removed: "Session deleted.",
  disconnected: "Client disconnected.",
  partlyBanned: (names) => `Client disconnected, but the ban is missing on ${names.map(words.nodeName).join(", ")}.`,
  ban: "Ban",
  past: "Recent events",
  noPast: "No recent events.",
  trace: "Trace",
  traceText: "Shows every packet to and from the client while the trace is running and this tab is visible.",
  start: "Start",
  retain: "retain",
  dup: "dup",
  maybeUnknown: "This client was not found on the nodes that responded.",
  details: "Connection and session",
  address: "Address",
  user: "User",
  anonymous: "anonymous",
  off: "off",
  session: "Session",
  persistent: "persistent",
  clean: "clean",
  expiry: "Session expiry",
  onDisconnect: "on disconnect",
  afterDisconnect: (time) => `${time} after disconnect`,
  will: "Will topic",
  sendRate: "Send rate",
  messageRate: (rate) => `${rate} messages/s`,
  receiveRate: "Receive rate",
  queued: "Queued",
  showQueue: "Show queue",
  unacknowledged: "unacknowledged",
  dropped: "Dropped",
  sinceConnecting: "since it connected",
  topic: "Topic",
  disconnectTitle: "Disconnect this client",
  deleteSession: (id, queued) => `Delete the session of ${id}, with its subscriptions and ${plural(queued, ["queued message", "queued messages"])}?`,
};

export async function show(main, { id = "" }, view) {
  view.title(id);
  const mayOperate = (await ask("session", {}, view.signal)).right === "operate";
  const [badges, summary, notes, tiles, properties] = [h("span"), h("span"), h("div"), h("div"), h("div")];
  const events = h("div", { class: "client-events", tabindex: "0" });
  const subscriptions = subscriptionTable(mayOperate);
  const truncated = h("p", { class: "weak", hidden: true });
  const session = h(
    "div",
    { class: "grid", hidden: true },
    card(texts.details, {}, properties),
    card(texts.subscriptions, { flush: true, class: "client-subscriptions" }, subscriptions.element, truncated)
  );
  let lastSeen;
  const confirmDeletion = () => confirm(texts.deleteSession(id, lastSeen.queued_messages));
  const removal = card(texts.disconnectTitle, {}, disconnect(id, view, confirmDeletion));
  removal.hidden = true;
  const remove = h("button", { class: "danger", hidden: true, onclick: () => confirmDeletion() && deleteSession(id, view) }, texts.remove);
  const queue = h("a", { class: "button", href: link("queue", { id }), hidden: true }, texts.showQueue);
  const ban = h("button", { class: "danger", onclick: () => banClient(id, lastSeen, view) }, texts.ban);
  fill(
    main,
    pageHeader(id || '""', { back: [words.views.clients, link("clients")], badges, description: summary, actions: mayOperate && [queue, remove, ban] }),
    alerts(id, view),
    notes,
    tiles,
    session,
    mayOperate && trace(id, view),
    h("div", { class: "grid" }, card(texts.past, {}, events), h("div", { class: "stack" }, permission(id), mayOperate && removal))
  );
  view.repeat(3, async () => {
    const [{ client, details, nodes, problem }, { items }] = await Promise.all([
      findClient(id, view.signal),
      ask("events", { client: id, limit: 30 }, view.signal),
    ]);
    fill(notes, !client && h("p", { class: "note" }, problem ?? (nodes?.length ? texts.maybeUnknown : texts.unknown)), missingNotes(nodes));
    fill(badges, client && stateBadge(client.state === "connected"));
    fill(summary, client && whereabouts(client));
    fill(tiles, client && counters(client, details));
    replaceIfChanged(events, items.length ? showEvents(items.slice(-30).reverse(), id) : h("p", { class: "empty" }, texts.noPast));
    session.hidden = queue.hidden = !client;
    remove.hidden = !client || client.state === "connected";
    if (!client) return;
    lastSeen = client;
    removal.hidden = !remove.hidden;
    replaceIfChanged(properties, describe(client, details));
    subscriptions.update(details?.subscriptions ?? []);
    truncated.hidden = !(details?.subscription_count > details?.subscriptions.length);
    truncated.textContent = texts.shown(count(details?.subscriptions.length), count(details?.subscription_count));
  });
}

/** The alerts that name this client, or the bridge whose session it is. */
function alerts(id, view) {
  const element = h("div");
  const applies = ({ kind, subject }) => (kind === "messages_dropped" ? subject === id : kind.startsWith("bridge_") && id === `$bridge/${subject}`);
  const note = ({ severity, message, advice }) => h("p", { class: severity === "critical" ? "note bad" : "note" }, h("strong", {}, message), " ", advice);
  view.onAlerts(({ items }) => replaceIfChanged(element, h("div", {}, items.filter(applies).map(note))));
  return element;
}

/** Keeps the text selection and scroll position of unchanged content. */
function replaceIfChanged(element, content) {
  if (!content.isEqualNode(element.firstChild)) fill(element, content);
}

/** The result has no `client` if no node knows it, and a `problem` if the ID is invalid. */
export function findClient(id, signal) {
  return ask("client", { id }, signal).catch((error) => {
    if (error.status === 404) return {};
    if (error.status === 400) return { problem: error.message };
    throw error;
  });
}

function whereabouts(client) {
  const node = words.nodeName(client.node);
  return client.state === "connected" ? texts.connected(node, age(client.connected_since)) : texts.away(node, age(client.disconnected_since));
}

const counters = ({ id, traffic, queued_messages: queued }, details) =>
  stats(
    traffic && stat(texts.sendRate, bytesASecond(traffic.received_bytes), { detail: texts.messageRate(amount(traffic.received_messages)) }),
    traffic && stat(texts.receiveRate, bytesASecond(traffic.sent_bytes)),
    stat(texts.queued, count(queued), { detail: details && bytes(details.queued_bytes), href: link("queue", { id }) }),
    details && stat(texts.flight, count(details.unacknowledged_messages), { detail: texts.unacknowledged }),
    traffic && stat(texts.dropped, count(traffic.dropped_messages), { detail: texts.sinceConnecting, tone: traffic.dropped_messages > 0 && "bad" })
  );

/** The API omits the interval of a session that never expires, such as a persistent MQTT 3.1.1 session. */
function expiry(seconds) {
  if (seconds === undefined || seconds === null) return texts.forever;
  if (seconds === 0) return texts.onDisconnect;
  // `duration` rounds down to one unit, which would show 90 minutes as one hour.
  const parts = [[86400, Infinity], [3600, 86400], [60, 3600], [1, 60]].map(([unit, larger]) => (seconds % larger) - (seconds % unit));
  return texts.afterDisconnect(parts.filter(Boolean).map((part) => duration(part)).join(" "));
}

function describe(client, details) {
  const isConnected = client.state === "connected";
  return facts(
    client.user && [texts.user, h("a", { href: link("clients", { search: client.user, in: "user" }) }, client.user)],
    !client.user && isConnected && [texts.user, h("span", { class: "weak" }, texts.anonymous)],
    client.address && [texts.address, h("span", { class: "mono" }, client.address)],
    isConnected && [texts.version, client.version],
    isConnected && [texts.listener, client.listener],
    details && [texts.session, details.session_expiry_seconds === 0 ? texts.clean : texts.persistent],
    details && [texts.expiry, expiry(details.session_expiry_seconds)],
    isConnected && details && [texts.keepAlive, details.keep_alive_seconds ? `${details.keep_alive_seconds} ${words.units.second}` : texts.off],
    client.failover && [protectionTexts.heading, exposure(client.failover)],
    details?.will && [texts.will, h("span", { class: "mono client-will" }, details.will)]
  );
}

const subscriptionTable = (mayOperate) =>
  dataTable(
    texts.subscriptions,
    [
      { heading: texts.filter, cell: (item) => filterLink(item.filter), value: (item) => item.filter },
      { heading: texts.qos, cell: (item) => item.qos, value: (item) => item.qos, class: "number" },
      ...(mayOperate ? [{ heading: "", cell: sendLink, class: "number" }] : []),
    ],
    { empty: texts.noSubscriptions }
  );

/** MQTT reaches a client only by a topic that it has subscribed to. */
function sendLink({ filter }) {
  const topic = filter.replace(/^\$share\/[^/]+\//, "");
  return !topic.startsWith("$SYS/") && h("a", { href: link("publish", { topic }), "data-key": `send ${filter}` }, texts.send);
}

async function banClient(id, client, view) {
  // Without the port. A client of a Unix socket has no IP address.
  const address = client?.address?.match(/^\[?([0-9a-f.:]+?)\]?:\d+$/i)?.[1];
  const answer = await addBan({ client: id, user: client?.user, address }, view);
  if (answer) view.say(outcome(answer));
}

async function deleteSession(id, view) {
  view.say(await act("DELETE", "client", { id, session: "end" }).then(() => texts.removed, (error) => error.message));
}

function disconnect(id, view, confirmDeletion) {
  const form = h(
    "form",
    {
      class: "row",
      async onsubmit(event) {
        event.preventDefault();
        if (form.elements.session.checked && !confirmDeletion()) return;
        const answer = await act("DELETE", "client", { id, ...entries(form) }).catch((error) => error);
        if (answer instanceof Error) view.say(answer.message);
        else view.say(answer.pending?.length ? texts.partlyBanned(answer.pending) : texts.disconnected);
      },
    },
    field(texts.keepOut, choice("keep-out", texts.times, "")),
    h("label", { class: "check" }, h("input", { type: "checkbox", name: "session", value: "end" }), texts.endSession),
    h("button", { class: "danger" }, texts.disconnect)
  );
  return form;
}

function permission(id) {
  const answer = h("p", { role: "status", class: "client-result" });
  const form = h(
    "form",
    {
      class: "row",
      async onsubmit(event) {
        event.preventDefault();
        const { kind, topic } = entries(form);
        const found = await ask("access", { id, [kind]: topic }).catch((error) => error);
        const text = found instanceof Error ? found.message : (texts.access[found.access] ?? found.access);
        fill(answer, h("span", { class: { allowed: "good", denied: "bad" }[found.access] }, text));
      },
    },
    field(texts.what, choice("kind", [["publish", texts.publish], ["subscribe", texts.subscribe]])),
    h("div", { class: "wide" }, field(texts.topic, h("input", { name: "topic", required: true }))),
    h("button", {}, texts.ask)
  );
  return card(texts.may, {}, form, answer);
}

function trace(id, view) {
  const lines = h("div", { class: "lines", tabindex: "0", hidden: true });
  let turn;
  const button = h("button", { onclick: () => (turn ? stop() : start()) }, texts.start);
  const keep = h("button", { hidden: true, onclick: () => save(`trace-${id}.txt`, lines.innerText) }, words.save);

  function stop() {
    turn?.abort();
    turn = undefined;
    button.textContent = texts.start;
  }
  function start() {
    turn = new AbortController();
    view.signal.addEventListener("abort", stop);
    button.textContent = words.stop;
    lines.hidden = keep.hidden = false;
    listen("trace", { id }, turn.signal, (packet) => {
      const isAtEnd = lines.scrollTop + lines.clientHeight >= lines.scrollHeight - 30;
      lines.append(h("p", {}, describePacket(packet)));
      while (lines.childElementCount > 1000) lines.firstChild.remove();
      if (isAtEnd) lines.scrollTop = lines.scrollHeight;
    }).catch((error) => {
      stop();
      view.say(error.message);
    });
  }
  return card(texts.trace, { actions: [keep, button] }, lines, h("p", { class: "weak client-hint" }, texts.traceText));
}

function describePacket(packet) {
  const parts = [
    clock(packet.time) + packet.time.slice(19, 23),
    packet.direction === "in" ? "→" : "←",
    packet.type.toUpperCase(),
    packet.topic,
    packet.qos !== undefined && `${texts.qos} ${packet.qos}`,
    packet.packet_id !== undefined && `#${packet.packet_id}`,
    packet.retain && texts.retain,
    packet.dup && texts.dup,
    packet.payload_size !== undefined && bytes(packet.payload_size),
    payload(packet),
    packet.text,
  ];
  return parts.filter(Boolean).join("  ");
}
