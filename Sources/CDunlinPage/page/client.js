// One client: why does it keep dropping out, and what does it send?

import { act, ask, listen } from "./api.js";
import { missingNotes } from "./clients.js";
import { choice, entries, facts, field, fill, h, link, save, table } from "./dom.js";
import { addBan, outcome } from "./editor.js";
import { age, bytes, bytesASecond, count, duration, payload } from "./format.js";
import { showEvents } from "./overview.js";
import { words } from "./words.js";

const texts = words.client;

export async function show(main, { id }, view) {
  view.title(id);
  const [state, past] = [h("div"), h("div")];
  const tools = h("div", {}, trace(id, view), permission(id));
  const actions = disconnect(id, view);
  let client;
  const ban = h("p", {}, h("button", { onclick: () => banClient(id, client, view) }, texts.ban));
  fill(main, h("h1", {}, id), state, actions, ban, h("div", { class: "grid" }, h("section", {}, h("h2", {}, texts.past), past), tools));
  view.repeat(3, async () => {
    const found = await findClient(id, view.signal);
    fill(state, found?.client ? describe(found) : h("p", { class: "note" }, texts.unknown), missingNotes(found?.nodes));
    client = found?.client ?? client;
    if (found?.client) actions.hidden = false;
    const { items } = await ask("events", { client: id, limit: 30 }, view.signal);
    fill(past, items.length ? showEvents(items.slice(-30).reverse(), id) : h("p", { class: "empty" }, texts.noPast));
  });
}

/** Undefined if no node knows it: that is no error here. */
export function findClient(id, signal) {
  return ask("client", { id }, signal).catch((error) => (error.status === 404 ? undefined : Promise.reject(error)));
}

function describe({ client, details }) {
  const isConnected = client.state === "connected";
  const time = age(isConnected ? client.connected_since : client.disconnected_since);
  const kept = details?.session_expiry_seconds ?? 0;
  return [
    h("p", {}, isConnected ? texts.connected(client.node, time) : texts.away(client.node, time)),
    facts(
      isConnected && [words.clientList.address, client.address],
      client.user && [words.clientList.user, client.user],
      isConnected && [texts.version, client.version],
      isConnected && [texts.listener, client.listener],
      isConnected && details && [texts.keepAlive, `${details.keep_alive_seconds ?? 0} ${words.units.second}`],
      details && [texts.kept, kept === 0 ? texts.notKept : kept === 4294967295 ? texts.forever : duration(kept)],
      [texts.waiting, count(client.queued_messages), details && ` (${bytes(details.queued_bytes)})`],
      details && [texts.flight, count(details.unacknowledged_messages)],
      client.traffic && [words.clientList.in, bytesASecond(client.traffic.received_bytes)],
      client.traffic && [words.clientList.out, bytesASecond(client.traffic.sent_bytes)],
      client.traffic && [words.clientList.lost, count(client.traffic.dropped_messages)],
      details?.will && [texts.will, details.will]
    ),
    h("h2", {}, texts.subscriptions),
    table(
      texts.subscriptions,
      [
        [texts.filter, (item) => h("a", { href: link("subscriptions", { filter: item.filter }), "data-key": item.filter }, item.filter)],
        [texts.qos, (item) => item.qos, "number"],
        ["", sendLink, "number"],
      ],
      details?.subscriptions ?? [],
      texts.noSubscriptions
    ),
    details && details.subscription_count > details.subscriptions.length &&
      h("p", { class: "weak" }, texts.shown(count(details.subscriptions.length), count(details.subscription_count))),
  ];
}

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

function disconnect(id, view) {
  const form = h(
    "form",
    {
      class: "row apart",
      hidden: true,
      async onsubmit(event) {
        event.preventDefault();
        const answer = await act("DELETE", "client", { id, ...entries(form) }).catch((error) => error);
        if (answer instanceof Error) view.say(answer.message);
        else view.say(answer.pending?.length ? texts.partlyBanned(answer.pending) : texts.disconnected);
      },
    },
    h("button", {}, texts.disconnect),
    field(texts.keepOut, choice("keep-out", texts.times, "")),
    h("label", { class: "check" }, h("input", { type: "checkbox", name: "session", value: "end" }), texts.endSession)
  );
  return form;
}

function permission(id) {
  const answer = h("p", { role: "status" });
  const form = h(
    "form",
    {
      class: "row",
      async onsubmit(event) {
        event.preventDefault();
        const { kind, topic } = entries(form);
        const found = await ask("access", { id, [kind]: topic }).catch((error) => error);
        answer.textContent = found instanceof Error ? found.message : (texts.access[found.access] ?? found.access);
      },
    },
    field(texts.what, choice("kind", [["publish", texts.publish], ["subscribe", texts.subscribe]])),
    h("div", { class: "wide" }, field(words.publish.topic, h("input", { name: "topic", required: true }))),
    h("button", {}, texts.ask)
  );
  return h("section", {}, h("h2", {}, texts.may), form, answer);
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
  return h("section", {}, h("h2", {}, texts.trace), h("p", { class: "weak" }, texts.traceText), button, " ", keep, lines);
}

function describePacket(packet) {
  const parts = [
    packet.time.slice(11, 23),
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
