// Explains why a message is not delivered, by checking each step from the publisher to the subscribers.

import { ask } from "./api.js";
import { findClient } from "./client.js";
import { field, fill, h, link, query } from "./dom.js";
import { age, clock, payload } from "./format.js";
import { askReceivers, receiverFooter, receiverTable } from "./subscriptions.js";
import { card, emptyState, icon, missingNotes, pageHeader } from "./ui.js";
import { words } from "./words.js";

const texts = {
  title: "Troubleshoot message delivery",
  topic: "Topic",
  client: "Publisher's client ID (optional)",
  look: "Check",
  here: "delivery stops here",
  known: (id, node, time) => `${id} has been connected to ${node} for ${time}.`,
  away: (id, time) => `${id} has been offline for ${time}.`,
  nobody: (id) => `Client ${id} was not found on any node.`,
  last: (text) => `Last event: ${text}`,
  may: (id) => `${id} is allowed to publish to this topic.`,
  mayNot: (id) => `${id} is not allowed to publish to this topic: an ACL rule denies it, or no rule allows it.`,
  mayUndecided: "The embedding application decides for each message whether it may be published.",
  mayUnknown: "Permissions can be checked only for connected clients.",
  value: (value, time) => (value ? `The last retained value is ${value}, ${time} old.` : `The retained message is ${time} old.`),
  noValue: "No retained message. This is normal unless the publisher sets the retain flag.",
  receivers: (count, away) =>
    `${count} ${count === 1 ? "client" : "clients"} would receive the message${away ? `, of which ${away} ${away === 1 ? "is" : "are"} offline` : ""}.`,
  noReceivers: "This topic has no subscribers.",
  fine: "No delivery problems found.",
  senderUnknown: "The broker would deliver the message, but the publisher may be offline or not authorized. Enter its client ID above to check.",
  listen: "Subscribe to this topic",
  publish: "Publish to this topic",
  whoIsAway: "Show offline clients",
  description: "Follows a message from its publisher to its subscribers.",
  start: "Which message is missing?",
  startText: "Enter its topic. With the publisher's client ID, its connection and permissions are checked too.",
  checked: (time) => `Checked at ${time}`,
  steps: { publisher: "Publisher", permission: "Permission", retained: "Retained message", subscribers: "Subscribers", cluster: "Cluster" },
  details: "Details",
  noAlerts: "There are no alerts.",
  allAlerts: (count) => (count === 1 ? "Show the alert" : `Show all ${count} alerts`),
  incomplete: "Some nodes could not be checked.",
  doubtful: "Delivery may be delayed or incomplete. See the warnings below.",
};

const marks = { good: "check", warn: "warning", bad: "close" };

export async function show(main, { topic, client }, view) {
  view.title(texts.title);
  const form = query(
    (asked) => view.go("find", asked),
    h("div", { class: "wide" }, field(texts.topic, h("input", { name: "topic", value: topic, required: true, placeholder: words.examples.topic }))),
    h("div", { class: "wide" }, field(texts.client, h("input", { name: "client", value: client, placeholder: words.examples.client }))),
    h("button", { class: "main" }, texts.look)
  );
  const result = h("div", {}, topic ? h("p", { class: "weak" }, words.loading) : card(null, {}, emptyState(texts.start, texts.startText, { icon: "find" })));
  fill(main, pageHeader(texts.title, { description: texts.description }), form, result);
  if (!topic) return form.elements.topic.focus();
  try {
    fill(result, report(topic, client, await check(topic, client, view.signal)));
  } catch (error) {
    fill(result, h("p", { class: "note bad" }, error.message));
  }
}

function report(topic, client, { receivers, steps }) {
  const stop = steps.find((step) => step.tone === "bad");
  const row = (step) =>
    h(
      "li",
      { class: step === stop && "stop" },
      h("span", { class: `find-mark ${step.tone ?? "weak"}` }, icon(marks[step.tone] ?? "info")),
      h("strong", {}, step.name),
      h("span", {}, step.text, step === stop && h("strong", { class: "bad" }, ` ← ${texts.here}`))
    );
  const action = (href, text) => h("a", { class: "button small", href }, text);
  const actions = [
    action(link("topics", { filter: topic }), texts.listen),
    action(link("publish", { topic }), texts.publish),
    !client && action(link("clients", { state: "disconnected" }), texts.whoIsAway),
  ];
  const hasWarning = steps.some((step) => step.tone === "warn");
  const table = receiverTable();
  table.update(receivers.items);
  return [
    missingNotes(receivers.nodes),
    !stop && hasWarning && h("p", { class: "note" }, texts.doubtful),
    !stop && !hasWarning && h("p", { class: client ? "note good" : "note info" }, client ? texts.fine : texts.senderUnknown),
    card(texts.checked(clock(Date.now())), { flush: true, actions }, h("ol", { class: "find-steps" }, steps.map(row))),
    receivers.items.length > 0 && card(texts.steps.subscribers, { flush: true, class: "list" }, table.element, receiverFooter(receivers)),
  ];
}

async function check(topic, id, signal) {
  const [found, events, retained, receivers, alerts] = await Promise.all([
    id && findClient(id, signal),
    id && ask("events", { client: id, limit: 20 }, signal),
    ask("retained", { filter: topic, limit: 1 }, signal),
    askReceivers({ topic }, signal),
    ask("alerts", {}, signal),
  ]);
  const { access } = found?.client?.state === "connected" ? await ask("access", { id, publish: topic }, signal) : {};
  const [value] = retained.items;
  const steps = [
    id && { name: texts.steps.publisher, ...publisherStep(id, found, events.items.at(-1)) },
    id && { name: texts.steps.permission, ...permissionStep(id, access) },
    { name: texts.steps.retained, text: value ? texts.value(payload(value), age(value.published)) : texts.noValue },
    { name: texts.steps.subscribers, ...subscriberStep(receivers) },
    { name: texts.steps.cluster, ...clusterStep(alerts, receivers.items) },
  ];
  return { receivers, steps: steps.filter(Boolean) };
}

function publisherStep(id, { client, nodes }, lastEvent) {
  const details = [" ", h("a", { href: link("client", { id }) }, texts.details)];
  if (client?.state === "connected") return { text: [texts.known(id, words.nodeName(client.node), age(client.connected_since)), details], tone: "good" };
  if (!client && nodes?.length) return { text: [texts.incomplete, details], tone: "warn" };
  const state = client ? texts.away(id, age(client.disconnected_since)) : texts.nobody(id);
  return { text: [state, lastEvent && ` ${texts.last(lastEvent.text)}`, details], tone: "bad" };
}

function permissionStep(id, access) {
  if (access === "allowed") return { text: texts.may(id), tone: "good" };
  if (access === "denied") return { text: texts.mayNot(id), tone: "bad" };
  return { text: access === "undecided" ? texts.mayUndecided : texts.mayUnknown };
}

function subscriberStep({ items, nodes }) {
  if (items.length === 0) return nodes.length ? { text: texts.incomplete, tone: "warn" } : { text: texts.noReceivers, tone: "bad" };
  const offline = items.filter(({ client }) => client.state !== "connected").length;
  return { text: texts.receivers(items.length, offline), tone: offline ? "warn" : "good" };
}

/** An alert about one of the topic's subscribers explains more than the most severe one. */
function clusterStep({ items, nodes }, receivers) {
  if (items.length === 0) return nodes.length ? { text: texts.incomplete, tone: "warn" } : { text: texts.noAlerts, tone: "good" };
  const ids = new Set(receivers.map(({ client }) => client.id));
  const alert = items.find(({ kind, subject }) => kind === "messages_dropped" && ids.has(subject)) ?? items[0];
  return { text: [alert.message, " ", h("a", { href: link("alerts") }, texts.allAlerts(items.length))], tone: "warn" };
}
