// One node: may it be restarted, and how was it set up?

import { act, ask } from "./api.js";
import { facts, fill, h, link, table } from "./dom.js";
import { bytes, count, duration, plural } from "./format.js";
import { words } from "./words.js";

const texts = words.nodePage;

export async function show(main, { name }, view) {
  view.title(name);
  const [verdict, state, settings] = [h("div"), h("div"), h("div")];
  const more = h("a", { href: link("log", { show: "log", node: name }) }, texts.log);
  fill(main, h("h1", {}, `${words.node} ${name}`), h("h2", {}, texts.mayStop), verdict, state, h("p", {}, more), settings);
  let isNew = true;
  view.repeat(3, async () => {
    const status = (await ask("nodes", {}, view.signal)).items.find((item) => item.node.name === name);
    if (!status) return fill(verdict, h("p", { class: "note bad" }, words.overview.silent(name)));
    if (isNew) showSettings(settings, name, view).catch((error) => view.signal.aborted || view.say(error.message));
    isNew = false;
    // It may have gone between the two questions.
    const answer = await ask("drain", { node: name }, view.signal).catch((error) => error);
    fill(verdict, answer instanceof Error ? h("p", { class: "note bad" }, answer.message) : showVerdict(answer, view));
    fill(state, showStatus(status));
  });
}

function showVerdict({ node, possible, reasons, clients, away, servers }, view) {
  const all = clients + away;
  const yes = all === 0 ? texts.yesAlone : texts.yes(plural(all, words.clients), servers);
  const drain = async () => {
    if (!confirm(texts.sure(node))) return;
    const answer = await act("POST", "drain", { node }).catch((error) => error);
    view.say(answer instanceof Error ? answer.message : texts.drained);
  };
  return [
    possible ? h("p", { class: "good" }, yes) : h("p", { class: "bad" }, texts.no),
    reasons.length > 0 && h("ul", {}, reasons.map((reason) => h("li", {}, reason))),
    h("button", { onclick: drain, "data-key": "drain" }, texts.drain),
  ];
}

function daysLeft(expiry) {
  const days = Math.floor((expiry - Date.now() / 1000) / 86400);
  const date = new Date(1000 * expiry).toISOString().slice(0, 10);
  if (days < 0) return h("span", { class: "bad" }, "! ", texts.expired(date));
  const isSoon = days < 14;
  return h("span", { class: isSoon && "warn" }, isSoon && "! ", texts.daysLeft(days, date));
}

function showStatus({ node, broker, links }) {
  const certificates = Object.entries(node.certificate_expiry ?? {});
  const limits = Object.entries(broker.limits).filter(([, number]) => number > 0);
  return [
    h("h2", {}, words.state),
    facts(
      [words.clientList.title, texts.clients(count(broker.clients_connected), count(broker.clients_disconnected))],
      [words.overview.uptime, duration(node.uptime_seconds)],
      [words.overview.release, node.release],
      [words.overview.memory, bytes(broker.resident_bytes)],
      [words.client.waiting, `${count(broker.queued_messages)} (${bytes(broker.queued_bytes)})`],
      [words.views.retained, count(broker.retained_messages)],
      [texts.limits, limits.length ? limits.map(([limit, number]) => `${limit.replaceAll("_", " ")} ${count(number)}`).join(", ") : texts.noLimits]
    ),
    h("h2", {}, texts.listeners),
    facts(...Object.entries(node.listeners).map(([listener, address]) => [listener, address])),
    certificates.length > 0 && [
      h("h2", {}, texts.certificates),
      facts(...certificates.map(([listener, expiry]) => [listener, daysLeft(expiry)])),
    ],
    links?.peers.length > 0 && [
      h("h2", {}, texts.links),
      table(
        texts.links,
        [
          [texts.peer, (peer) => h("a", { href: link("node", { name: peer.name }), "data-key": peer.name }, words.nodeName(peer.name))],
          [words.state, (peer) => [peer.state, peer.via && ` (${words.overview.relayed})`, peer.reason && `: ${peer.reason}`]],
          [texts.trip, (peer) => (peer.round_trip_ms === undefined ? "–" : `${peer.round_trip_ms} ${words.units.millisecond}`), "number"],
          [texts.waits, (peer) => count(peer.queued_messages), "number"],
        ],
        links.peers
      ),
    ],
  ];
}

async function showSettings(element, name, view) {
  const { settings } = await ask("settings", { node: name }, view.signal);
  // Those that somebody has set come first.
  const ordered = [...settings.filter((item) => item.from), ...settings.filter((item) => !item.from)];
  fill(
    element,
    h("h2", {}, texts.settings),
    table(
      texts.settings,
      [
        [words.name, (item) => item.setting],
        [words.value, (item) => item.value ?? "–"],
        [texts.from, (item) => item.from ?? texts.standard],
      ],
      ordered,
      texts.noSettings
    )
  );
}
