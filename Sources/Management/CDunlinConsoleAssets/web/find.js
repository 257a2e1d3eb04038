// Explains why a message is not delivered, by checking each step from the publisher to the subscribers.

import { ask } from "./api.js";
import { findClient } from "./client.js";
import { field, fill, h, link, query } from "./dom.js";
import { age, clock, count, duration, escapedTopic, payload, plural } from "./format.js";
import { clientLink, queueLink } from "./listing.js";
import { askReceivers, receiverFooter, receiversPerNodeMax, receiverTable } from "./subscriptions.js";
import { card, emptyState, icon, missingNotes, pageHeader } from "./ui.js";
import { words } from "./words.js";

const messages = (number) => plural(number, ["message", "messages"]);

const texts = {
  title: "Troubleshoot message delivery",
  topic: "Topic",
  client: "Publisher's client ID (optional)",
  subscriber: "Subscriber's client ID (optional)",
  look: "Check",
  here: "delivery stops here",
  known: (id, node, time) => `${id} has been connected to ${node} for ${time}.`,
  away: (id, time) => `${id} has been offline for ${time}.`,
  nobody: (id) => `Client ${id} was not found on any node.`,
  last: (text) => `Last event: ${text}`,
  refused: (id, text) => `${id} could not connect. Its last attempt was ${text}.`,
  may: (id) => `${id} is allowed to publish to this topic.`,
  mayNot: (id) => `${id} is not allowed to publish to this topic: a role or ACL rule denies it, or none allows it.`,
  mayUndecided: "The embedding application decides for each message whether it may be published.",
  mayUnknown: "Permissions can be checked only for connected clients.",
  value: (value, time) => (value ? `The last retained value is ${value}, ${time} old.` : `The retained message is ${time} old.`),
  noValue: "No retained message. This is normal unless the publisher sets the retain flag.",
  controlCharacters: (topics, hasMore) =>
    `Retained topics with control characters make some subscribers disconnect again and again: ${topics.join(", ")}${hasMore ? " and more" : ""}. `,
  showControlCharacters: "Show these messages",
  receivers: (count, away) =>
    `${count} ${count === 1 ? "client" : "clients"} would receive the message${away ? `, of which ${away} ${away === 1 ? "is" : "are"} offline` : ""}.`,
  noReceivers: "This topic has no subscribers.",
  maybeRefused: "A subscription may also have been refused. Enter the subscriber's client ID above to check.",
  stuck: (seconds, queued) =>
    ` is connected, but is not acknowledging messages or is too slow. Its queue holds ${messages(queued)}, and the oldest has waited ${duration(seconds)}.`,
  denied: " is subscribed, but lacks read permission for this topic: a role or ACL rule denies it, or none allows it.",
  lost: " is offline and subscribed with QoS 0, so messages are not queued for it and are lost.",
  queued: (queued) => ` is offline. QoS 1 and 2 messages are queued until it reconnects; its queue holds ${messages(queued)}.`,
  offline: " is offline.",
  dropping: " is subscribed, but messages for it have been dropped.",
  onlySubscriber: "This topic has no other subscribers.",
  subscribed: (filters) => ` is connected and subscribed to ${filters.join(", ")}.`,
  shared: "Its subscription is shared, so each message goes to only one member of the group.",
  mayNotSubscribe: " is not allowed to subscribe to this topic: a role or ACL rule denies it, or none allows it.",
  notSubscribed: " has no subscription that matches this topic.",
  filters: (filters, all) =>
    all === 0 ? "It has no subscriptions." : `Its filters: ${filters.join(", ")}${all > filters.length ? ` and ${count(all - filters.length)} more` : ""}`,
  refusal: (text) => `${text[0].toUpperCase()}${text.slice(1)}. It must subscribe again after its permissions are corrected.`,
  subscribeUndecided: "An authorization service or the embedding application may have refused its subscription.",
  tooMany: " could not be checked, because its node lists only 1,000 subscribers of a topic.",
  moreProblems: (number) => `${plural(number, ["more subscriber has", "more subscribers have"])} delivery problems.`,
  alsoSubscriber: "This client is also a subscriber that is not receiving this topic; see below.",
  showQueue: "Show queue",
  fine: "No delivery problems found.",
  senderUnknown: "The broker would deliver the message, but the publisher may be offline or not authorized. Enter its client ID above to check.",
  listen: "Subscribe to this topic",
  publish: "Publish to this topic",
  whoIsAway: "Show offline clients",
  description: "Follows a message from its publisher to its subscribers.",
  start: "Which message is missing?",
  startText: "Enter its topic. Add the client ID of the publisher or a subscriber to check its connection and permissions too.",
  checked: (time) => `Checked at ${time}`,
  steps: { publisher: "Publisher", permission: "Permission", retained: "Retained message", subscribers: "Subscribers", subscriber: "Subscriber", cluster: "Cluster" },
  details: "Details",
  noAlerts: "There are no alerts.",
  allAlerts: (count) => (count === 1 ? "Show the alert" : `Show ${count} alerts`),
  incomplete: "Some nodes could not be checked.",
  doubtful: "Delivery may be delayed or incomplete. See the warnings below.",
};

const marks = { good: "check", warn: "warning", bad: "close" };
const stuckSeconds = 10;
// The node searches in steps of this size, so a small limit would make it slow.
const topicsAsked = 100;
const [problemsShown, filtersShown] = [5, 20];

export async function show(main, { topic, client, subscriber }, view) {
  view.title(texts.title);
  const form = query(
    (asked) => view.go("find", asked),
    h("div", { class: "wide" }, field(texts.topic, h("input", { name: "topic", value: topic, required: true, placeholder: words.examples.topic }))),
    h("div", { class: "wide" }, field(texts.client, h("input", { name: "client", value: client, placeholder: words.examples.client }))),
    h("div", { class: "wide" }, field(texts.subscriber, h("input", { name: "subscriber", value: subscriber }))),
    h("button", { class: "main" }, texts.look)
  );
  const result = h("div", {}, topic ? h("p", { class: "weak" }, words.loading) : card(null, {}, emptyState(texts.start, texts.startText, { icon: "find" })));
  fill(main, pageHeader(texts.title, { description: texts.description }), form, result);
  if (!topic) return form.elements.topic.focus();
  try {
    fill(result, report(topic, client, await check(topic, client, subscriber, view.signal)));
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
      h(
        "div",
        {},
        h("p", {}, step.text, step === stop && h("strong", { class: "bad" }, ` ← ${texts.here}`)),
        step.notes?.filter(Boolean).map((note) => h("p", {}, note))
      )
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

/** Looks up a client with its last event and, if it is connected, its permission for `action`. */
async function inspect(id, action, signal) {
  const [found, events] = await Promise.all([findClient(id, signal), ask("events", { client: id, limit: 20 }, signal)]);
  const ignoreDisconnect = (error) => (error.status === 404 ? {} : Promise.reject(error));
  const { access } = found.client?.state === "connected" ? await ask("access", { id, ...action }, signal).catch(ignoreDisconnect) : {};
  const current = events.items.slice(events.items.findLastIndex(({ kind }) => kind === "connected") + 1);
  const refusals = new Set(current.filter(({ kind }) => kind === "subscription-refused").map(({ text }) => text));
  return { ...found, id, access, lastEvent: events.items.at(-1), refusals: [...refusals].map(texts.refusal) };
}

/** A step has a `name`, a `text`, and optionally a `tone` and further lines in `notes`. */
async function check(topic, publisherID, subscriberID, signal) {
  const [publisher, subscriber, retained, harmful, receivers, alerts] = await Promise.all([
    publisherID && inspect(publisherID, { publish: topic }, signal),
    subscriberID && inspect(subscriberID, { subscribe: topic }, signal),
    ask("retained", { filter: topic, limit: 1 }, signal),
    ask("retained", { "control-characters": true, limit: topicsAsked }, signal),
    askReceivers({ topic }, signal),
    ask("alerts", {}, signal),
  ]);
  const [value] = retained.items;
  const problems = deliveryProblems(receivers);
  const isAffected = problems.some(({ id }) => id === publisherID);
  const steps = [
    publisher && { name: texts.steps.publisher, ...connectionStep(publisher), notes: [isAffected && texts.alsoSubscriber] },
    publisher && { name: texts.steps.permission, ...permissionStep(publisherID, publisher.access) },
    { name: texts.steps.retained, text: value ? texts.value(payload(value), age(value.published)) : texts.noValue, ...controlCharacterWarning(harmful) },
    { name: texts.steps.subscribers, ...subscribersStep(receivers, problems, publisherID, subscriberID) },
    subscriber && { name: texts.steps.subscriber, ...subscriberStep(subscriber, receivers, problems, alerts) },
    { name: texts.steps.cluster, ...clusterStep(alerts, receivers.items) },
  ];
  return { receivers, steps: steps.filter(Boolean) };
}

/** Any such topic can cut off a subscriber, and with it the topic that was asked about. */
function controlCharacterWarning({ items }) {
  if (items.length === 0) return {};
  const text = texts.controlCharacters(items.slice(0, problemsShown).map(({ topic }) => escapedTopic(topic)), items.length > problemsShown);
  return { notes: [[text, h("a", { href: link("retained", { "control-characters": true }) }, texts.showControlCharacters)]], tone: "warn" };
}

function connectionStep({ id, client, nodes, lastEvent }) {
  const details = [" ", h("a", { href: link("client", { id }) }, texts.details)];
  if (client?.state === "connected") return { text: [texts.known(id, words.nodeName(client.node), age(client.connected_since)), details], tone: "good" };
  if (lastEvent?.kind === "refused") return { text: [texts.refused(id, lastEvent.text.replace(`${id}, `, "")), details], tone: "bad" };
  if (!client && nodes?.length) return { text: [texts.incomplete, details], tone: "warn" };
  const state = client ? texts.away(id, age(client.disconnected_since)) : texts.nobody(id);
  return { text: [state, lastEvent && ` ${texts.last(lastEvent.text)}`, details], tone: "bad" };
}

function permissionStep(id, access) {
  if (access === "allowed") return { text: texts.may(id), tone: "good" };
  if (access === "denied") return { text: texts.mayNot(id), tone: "bad" };
  return { text: access === "undecided" ? texts.mayUndecided : texts.mayUnknown };
}

const isConnected = ({ client }) => client.state === "connected";
const isStuck = (receiver) => isConnected(receiver) && receiver.delay_seconds >= stuckSeconds;
const losesMessages = (receiver) => !isConnected(receiver) && receiver.queues === false;
const about = (id, text) => [clientLink(id), text];
const aboutQueue = (id, text) => [about(id, text), " ", queueLink(id, texts.showQueue)];

/** The subscribers that do not receive the topic, each with its `id` and the reason as `text`. */
function deliveryProblems({ items, denied = [] }) {
  const stuck = ({ client: { id, queued_messages: queued }, delay_seconds: seconds }) => ({ id, text: aboutQueue(id, texts.stuck(seconds, queued)) });
  const because = (reason) => (receiver) => ({ id: receiver.client.id, text: about(receiver.client.id, reason) });
  return [...items.filter(isStuck).map(stuck), ...denied.map(because(texts.denied)), ...items.filter(losesMessages).map(because(texts.lost))];
}

/** All subscribers. If one was named, its own step gives the verdict, and the others matter only if they are stuck. */
function subscribersStep({ items, nodes }, problems, publisherID, subscriberID) {
  if (items.length === 0 && problems.length === 0) {
    if (nodes.length > 0) return { text: texts.incomplete, tone: "warn" };
    return subscriberID ? { text: texts.noReceivers } : { text: texts.noReceivers, notes: [texts.maybeRefused], tone: "bad" };
  }
  const served = items.filter((receiver) => !isStuck(receiver) && !losesMessages(receiver));
  const offline = served.filter((receiver) => !isConnected(receiver)).length;
  const others = problems.filter(({ id }) => id !== subscriberID).sort((left, right) => (right.id === publisherID) - (left.id === publisherID));
  const [text = texts.onlySubscriber, ...notes] = [
    served.length > 0 && texts.receivers(served.length, offline),
    ...others.slice(0, problemsShown).map((problem) => problem.text),
    others.length > problemsShown && texts.moreProblems(others.length - problemsShown),
  ].filter(Boolean);
  if (subscriberID) return { text, notes, tone: items.some(isStuck) ? "warn" : undefined };
  if (served.length === 0 && nodes.length === 0) return { text, notes, tone: "bad" };
  return { text, notes, tone: offline > 0 || problems.length > 0 ? "warn" : "good" };
}

function subscriberStep(subscriber, receivers, problems, alerts) {
  const { id, client } = subscriber;
  if (!client || (client.state !== "connected" && subscriber.lastEvent?.kind === "refused")) return connectionStep(subscriber);
  const drops = alerts.items.filter(({ kind, subject }) => kind === "messages_dropped" && subject === id).map(({ message, advice }) => `${message} ${advice}`);
  const problem = problems.find((problem) => problem.id === id);
  if (problem) return { text: problem.text, notes: drops, tone: "bad" };
  const receiver = receivers.items.find((item) => item.client.id === id);
  if (!receiver) return unsubscribedStep(subscriber, receivers);
  if (!isConnected(receiver)) {
    return { text: aboutQueue(id, receiver.queues ? texts.queued(receiver.client.queued_messages) : texts.offline), notes: drops, tone: "bad" };
  }
  if (drops.length > 0) return { text: aboutQueue(id, texts.dropping), notes: drops, tone: "bad" };
  const hasOtherMembers = (filter) => filter.startsWith("$share/") && receivers.items.some((item) => item !== receiver && item.filters.includes(filter));
  const isShared = receiver.filters.every(hasOtherMembers);
  return { text: about(id, texts.subscribed(receiver.filters)), notes: [isShared && texts.shared], tone: isShared ? "warn" : "good" };
}

/** A known client that is not listed among the topic's subscribers. */
function unsubscribedStep({ id, client, details, access, refusals }, { items, denied = [], nodes }) {
  if (nodes.some(({ name }) => name === client.node)) return { text: texts.incomplete, tone: "warn" };
  if (access === "denied") return { text: about(id, texts.mayNotSubscribe), notes: refusals, tone: "bad" };
  const listed = [...items, ...denied].filter(({ node }) => node === client.node).length;
  if (listed >= receiversPerNodeMax) return { text: about(id, texts.tooMany), tone: "warn" };
  const filters = details && texts.filters(details.subscriptions.slice(0, filtersShown).map(({ filter }) => filter), details.subscription_count);
  return { text: about(id, texts.notSubscribed), notes: [...refusals, filters, access === "undecided" && texts.subscribeUndecided], tone: "bad" };
}

/** An alert about one of the topic's subscribers explains more than the most severe one. */
function clusterStep({ items, nodes }, receivers) {
  if (items.length === 0) return nodes.length ? { text: texts.incomplete, tone: "warn" } : { text: texts.noAlerts, tone: "good" };
  const ids = new Set(receivers.map(({ client }) => client.id));
  const alert = items.find(({ kind, subject }) => kind === "messages_dropped" && ids.has(subject)) ?? items[0];
  return { text: [alert.message, " ", h("a", { href: link("alerts") }, texts.allAlerts(items.length))], tone: "warn" };
}
