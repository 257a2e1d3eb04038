// Who gets a message to a topic, or has subscribed to a filter?

import { ask } from "./api.js";
import { missingNotes } from "./clients.js";
import { field, fill, h, link, query, table } from "./dom.js";
import { count } from "./format.js";
import { words } from "./words.js";

const texts = words.subscriptions;

export async function show(main, { topic, filter }, view) {
  view.title(texts.title);
  const form = query(
    ({ topic, filter }) => view.go("subscriptions", topic ? { topic } : { filter }),
    h("div", { class: "wide" }, field(texts.topic, h("input", { name: "topic", value: topic, placeholder: words.examples.topic }))),
    h("div", { class: "wide" }, field(texts.filter, h("input", { name: "filter", value: filter, placeholder: words.examples.filter }))),
    h("button", { class: "main" }, words.find.look)
  );
  const list = h("div");
  fill(main, h("h1", {}, texts.title), form, list);
  if (!topic && !filter) return form.elements.topic.focus();
  const answer = await ask("subscriptions", topic ? { topic } : { filter }, view.signal);
  fill(list, missingNotes(answer.nodes), receiverTable(answer.items));
}

export const receiverTable = (items) =>
  table(
    texts.title,
    [
      [words.clientList.id, ({ client }) => h("a", { href: link("client", { id: client.id }) }, client.id || '""')],
      [texts.by, (item) => item.filters.join(", ")],
      [words.node, (item) => item.node, "short"],
      [words.state, ({ client }) => (client.state === "connected" ? words.clientList.connected : texts.away)],
      [words.clientList.waiting, ({ client }) => count(client.queued_messages), "number"],
    ],
    items,
    texts.nobody
  );
