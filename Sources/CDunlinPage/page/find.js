// Why does a message not arrive? All that could stop it, in the order of its way.

import { ask } from "./api.js";
import { findClient } from "./client.js";
import { findings, membersOf } from "./cluster.js";
import { field, fill, h, link, query } from "./dom.js";
import { age, payload } from "./format.js";
import { receiverTable } from "./subscriptions.js";
import { words } from "./words.js";

const texts = words.find;

export async function show(main, parameters, view) {
  view.title(texts.title);
  const form = query(
    (asked) => view.go("find", asked),
    h("div", { class: "wide" }, field(texts.topic, h("input", { name: "topic", value: parameters.topic, required: true, placeholder: words.examples.topic }))),
    h("div", { class: "wide" }, field(texts.client, h("input", { name: "client", value: parameters.client, placeholder: words.examples.client }))),
    h("button", { class: "main" }, texts.look)
  );
  const result = h("div");
  fill(main, h("h1", {}, texts.title), form, result);
  if (!parameters.topic) return form.elements.topic.focus();
  fill(result, h("p", { class: "weak" }, words.loading));
  const { topic, client } = parameters;
  const [receivers, steps] = await look(topic, client, view.signal);
  const stop = steps.findIndex((step) => step.stops);
  fill(
    result,
    h(
      "ol",
      { class: "steps" },
      steps.map((step, index) => h("li", { class: index === stop && "stop" }, step.text, index === stop && ` ← ${texts.here}`))
    ),
    stop < 0 && (client ? h("p", { class: "good" }, texts.fine) : h("p", { class: "note" }, texts.senderUnknown)),
    h(
      "p",
      { class: "row" },
      h("a", { href: link("topics", { filter: topic }) }, texts.listen),
      h("a", { href: link("publish", { topic }) }, texts.publish),
      !client && h("a", { href: link("clients", { state: "disconnected" }) }, texts.whoIsAway)
    ),
    receivers.length > 0 && receiverTable(receivers)
  );
}

async function look(topic, id, signal) {
  const [found, events, retained, receivers, nodes] = await Promise.all([
    id && findClient(id, signal),
    id && ask("events", { client: id, limit: 20 }, signal),
    ask("retained", { filter: topic, limit: 1 }, signal),
    ask("subscriptions", { topic }, signal),
    ask("nodes", {}, signal),
  ]);
  const members = await membersOf(nodes.items, signal);
  const isConnected = found?.client?.state === "connected";
  const access = isConnected ? await ask("access", { id, publish: topic }, signal) : undefined;
  const steps = [];
  if (id) {
    steps.push(senderStep(id, found?.client, events.items.at(-1)));
    const results = { allowed: texts.may(id), denied: texts.mayNot(id), undecided: texts.mayUndecided };
    const text = results[access?.access] ?? texts.mayUnknown;
    steps.push({ text, stops: access?.access === "denied" });
  }
  const [value] = retained.items;
  steps.push({ text: value ? texts.value(payload(value), age(value.published)) : texts.noValue });
  const away = receivers.items.filter(({ client }) => client.state !== "connected").length;
  steps.push(
    receivers.items.length ? { text: texts.receivers(receivers.items.length, away) } : { text: texts.noReceivers, stops: true }
  );
  const [worst] = findings(nodes.items, nodes.nodes, members);
  steps.push(worst ? { text: texts.broken(worst.text), stops: worst.level === 0 } : { text: texts.whole });
  return [receivers.items, steps];
}

function senderStep(id, client, last) {
  const name = h("a", { href: link("client", { id }) }, id);
  if (client?.state === "connected") return { text: texts.known(id, client.node, age(client.connected_since)) };
  const ending = last && ` ${texts.last(last.text)}`;
  return { text: [client ? texts.away(id, age(client.disconnected_since)) : texts.nobody(id), ending, " ", name], stops: true };
}
