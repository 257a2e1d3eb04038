// What a failover would cost each client, and the remedies.

import { facts, h, link } from "./dom.js";
import { count, plural } from "./format.js";
import { badge, card } from "./ui.js";

export const texts = {
  heading: "In a failover",
  remedies: "How to protect these subscribers",
  subscribers: ["subscriber", "subscribers"],
  summary: (unprotected, all) => `${count(unprotected)} of ${all} would miss messages in a failover`,
  replay: ["at the broker", "Set failover-replay to their topics on all nodes. It covers clean sessions and QoS 0, with no change to the clients."],
};

/** The text and tone of each cost. */
const costs = {
  none: ["protected", "good"],
  replayed: ["gets a replay", "good"],
  messages: ["misses messages", "warn"],
  connection: ["stays disconnected", "warn"],
};

/** The text and remedy of each reason. */
const reasons = {
  clean_session: ["clean session", "Use a fixed client ID, and turn off Clean Session or Clean Start."],
  no_session_expiry: ["no session expiry", "With MQTT 5, also set a Session Expiry Interval."],
  qos_0: ["QoS 0", "Subscribe and publish at QoS 1."],
  own_address: ["host's own address", "Connect to the virtual address."],
  no_replica: ["no replica", "Run the nodes with a data directory and at least one replica."],
};

export const costChoices = [["", "all"], ...Object.entries(costs).map(([cost, [text]]) => [cost, text])];

export function exposure({ cost, reasons: causes }) {
  const why = causes.map((cause) => reasons[cause][0]).join(", ");
  return h("div", {}, badge(...costs[cost]), why && h("div", { class: "weak" }, why));
}

export const remedies = () => card(texts.remedies, {}, facts(texts.replay, ...Object.values(reasons)));

export function summaryLink({ subscribers, unprotected }) {
  const target = { class: "health-more", href: link("clients", { failover: "messages" }), "data-key": "protection" };
  return subscribers > 0 && h("a", target, texts.summary(unprotected, plural(subscribers, texts.subscribers)));
}
