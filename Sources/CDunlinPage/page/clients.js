// Who is connected, and who sends or gets most?

import { ask } from "./api.js";
import { choice, entries, field, fill, h, link, table } from "./dom.js";
import { age, bytesASecond, count } from "./format.js";
import { words } from "./words.js";

const texts = words.clientList;

export const missingNotes = (missing = []) =>
  missing.map(({ name, answer }) => h("p", { class: "note" }, words.incomplete(name, answer)));

export async function show(main, parameters, view) {
  view.title(texts.title);
  const orders = [["", texts.byName], ...["received", "sent", "queued", "dropped"].map((name) => [name, texts[name]])];
  const states = [["", words.all], ["connected", texts.connected], ["disconnected", texts.disconnected]];
  const search = (event) => {
    event.preventDefault();
    view.go("clients", entries(form));
  };
  const form = h(
    "form",
    { class: "row", onsubmit: search, onchange: (event) => event.target.matches("select") && search(event) },
    h("div", { class: "wide" }, field(texts.search, h("input", { type: "search", name: "search", value: parameters.search }))),
    field(words.state, choice("state", states, parameters.state)),
    field(texts.sort, choice("sort", orders, parameters.sort)),
    field(words.node, choice("node", [["", words.all], parameters.node && [parameters.node, parameters.node]].filter(Boolean), parameters.node)),
    h("button", { class: "main" }, words.search)
  );
  const list = h("div", {}, h("p", { class: "weak" }, words.loading));
  fill(main, h("h1", {}, texts.title), form, list);
  ask("nodes", {}, view.signal)
    .then(({ items }) => {
      const names = items.map(({ node }) => [node.name, node.name]);
      fill(form.elements.node, [...choice("node", [["", words.all], ...names]).options]).value = parameters.node ?? "";
    })
    .catch(() => {});
  if (parameters.sort) view.repeat(2, () => load(list, parameters, view));
  else await load(list, parameters, view);
}

async function load(list, { search, ...others }, view) {
  // What people type is a part of the identifier.
  const pattern = search && !search.includes("*") ? `*${search}*` : search;
  const answer = await ask("clients", { ...others, search: pattern, limit: 50 }, view.signal);
  fill(
    list,
    missingNotes(answer.nodes),
    clientTable(answer.items, others.sort),
    // A device that keeps dropping out is not there just when one looks for it.
    search && answer.items.length === 0 && h("p", {}, h("a", { href: link("log", { text: search.replaceAll("*", "") }) }, texts.gone(search))),
    h(
      "p",
      {},
      others.after && [h("a", { href: link("clients", { ...others, search, after: undefined }) }, words.first), " "],
      answer.next && h("a", { href: link("clients", { ...others, search, after: answer.next }) }, words.more)
    )
  );
}

export function clientTable(items, sort) {
  const rate = (name) => (item) => (item.traffic ? bytesASecond(item.traffic[name]) : "–");
  return table(
    texts.title,
    [
      [texts.id, (item) => h("a", { href: link("client", { id: item.id }), "data-key": item.id }, item.id || '""')],
      [texts.user, (item) => item.user ?? ""],
      [words.node, (item) => item.node, "short"],
      [texts.address, (item) => item.address ?? ""],
      [words.state, (item) => (item.state === "connected" ? texts.connectedFor(age(item.connected_since)) : texts.awayFor(age(item.disconnected_since))), "short"],
      ...(sort ? [[texts.in, rate("received_bytes"), "number"], [texts.out, rate("sent_bytes"), "number"]] : []),
      [texts.waiting, (item) => count(item.queued_messages), "number"],
      ...(sort ? [[texts.lost, (item) => count(item.traffic?.dropped_messages), "number"]] : []),
    ],
    items,
    texts.empty
  );
}
