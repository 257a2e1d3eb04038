// Is the cluster whole, and what goes through it?

import { ask } from "./api.js";
import { bridgesOf, findings, linkBetween, membersOf, Rates } from "./cluster.js";
import { facts, fill, h, link, svg, table } from "./dom.js";
import { amount, bytes, clock, count, duration, plural } from "./format.js";
import { curve } from "./plot.js";
import { words } from "./words.js";

const texts = words.overview;
/** More nodes than that are a table. */
const mapMax = 8;
/** Less urgent than any finding. */
const wellLevel = 3;

export async function show(main, parameters, view) {
  const [state, map, rates, bridgeTable, events] = [h("div"), h("div"), h("div"), h("div"), h("div")];
  const history = new Rates();
  fill(main, state, h("div", { class: "grid" }, map, rates), bridgeTable, h("h2", {}, texts.events), events);
  view.title(words.views.overview);
  view.repeat(2, async () => {
    const answer = await ask("nodes", {}, view.signal);
    const [members, bridges] = await Promise.all([membersOf(answer.items, view.signal), bridgesOf(answer.items, view.signal)]);
    history.add(answer.items, Date.now());
    const found = findings(answer.items, answer.nodes, members, bridges);
    showState(state, answer.items, found);
    showNodes(map, answer.items, members, found);
    showRates(rates, history, answer.items);
    showBridges(bridgeTable, bridges);
  });
  view.repeat(5, async () => {
    const { items } = await ask("events", { limit: 8 }, view.signal);
    fill(events, showEvents(items.slice(-8).reverse()), h("p", {}, h("a", { href: link("log") }, texts.allEvents)));
  });
}

function showState(element, items, found) {
  const clients = items.reduce((sum, item) => sum + item.broker.clients_connected, 0);
  if (found.length === 0) {
    return fill(element, h("h1", { class: "good" }, "✓ ", texts.well(items.length, plural(clients, words.clients))));
  }
  const list = found.map(({ level, text, to }) =>
    h("li", {}, h("a", { href: to, "data-key": text, class: level === 0 ? "bad" : "warn" }, text))
  );
  fill(element, h("h1", { class: found[0].level === 0 ? "bad" : "warn" }, "! ", texts.wants(found.length)), h("ul", {}, list));
}

function showNodes(element, nodes, members, found) {
  const silent = members.filter((member) => !nodes.some((item) => item.node.name === member.name));
  const all = [...nodes.map((item) => ({ name: item.node.name, item })), ...silent.map(({ name }) => ({ name }))];
  all.sort((left, right) => (left.name < right.name ? -1 : 1));
  if (all.length <= mapMax) return fill(element, drawMap(all), all.length > 1 && legend(), h("p", { class: "weak" }, texts.openNode));
  for (const row of all) row.level = found.find(({ name }) => name === row.name)?.level ?? wellLevel;
  all.sort((left, right) => left.level - right.level);
  const state = ({ level }) => (level === wellLevel ? texts.nodeWell : h("span", { class: level === 0 ? "bad" : "warn" }, "! ", texts.nodeWants));
  const broker = (read) => (row) => (row.item ? read(row.item) : "–");
  fill(
    element,
    table(texts.map, [
      [words.node, (row) => h("a", { href: link("node", { name: row.name }), "data-key": row.name }, row.name)],
      [words.state, state, "short"],
      [words.clientList.title, broker((item) => count(item.broker.clients_connected)), "number"],
      [texts.memory, broker((item) => bytes(item.broker.resident_bytes)), "number"],
      [texts.uptime, broker((item) => duration(item.node.uptime_seconds)), "number"],
    ], all)
  );
}

function drawMap(all) {
  const [width, height, box] = [480, all.length > 2 ? 250 : 130, { width: 140, height: 58 }];
  const places = all.map((_, index) => {
    if (all.length === 1) return [width / 2, height / 2];
    const angle = (2 * Math.PI * index) / all.length - (all.length === 2 ? Math.PI : Math.PI / 2);
    return [width / 2 + (width / 2 - 80) * Math.cos(angle), height / 2 + (height / 2 - 36) * Math.sin(angle)];
  });
  const lines = [];
  for (let one = 0; one < all.length; one++) {
    for (let other = one + 1; other < all.length; other++) {
      const state = all[one].item && all[other].item ? linkBetween(all[one].item, all[other].item) : "bad";
      const [[x1, y1], [x2, y2]] = [places[one], places[other]];
      lines.push(svg("line", { x1, y1, x2, y2, class: `link ${state}` }));
    }
  }
  const boxes = all.map(({ name, item }, index) => {
    const [x, y] = places[index];
    const shown = name.length > 16 ? `${name.slice(0, 15)}…` : name;
    return svg(
      "a",
      { href: link("node", { name }), "data-key": name, class: item ? "node" : "node bad" },
      svg("title", {}, name),
      svg("rect", { x: x - box.width / 2, y: y - box.height / 2, width: box.width, height: box.height, rx: 6 }),
      svg("text", { x, y: y - 6, "text-anchor": "middle" }, shown),
      svg(
        "text",
        { x, y: y + 16, "text-anchor": "middle", class: "weak" },
        item ? plural(item.broker.clients_connected, words.clients) : "✕"
      )
    );
  });
  return svg("svg", { class: "map", viewBox: `0 0 ${width} ${height}`, role: "group", "aria-label": texts.map }, lines, boxes);
}

function legend() {
  const sample = (state, text) => h("span", { class: "short" }, [
    svg("svg", { width: 34, height: 10, "aria-hidden": "true" }, svg("line", { x1: 0, x2: 34, y1: 5, y2: 5, class: `link ${state}` })),
    ` ${text}`,
  ]);
  return h("p", { class: "weak row" }, sample("good", texts.linked), sample("warn", texts.relayed), sample("bad", texts.missing));
}

function showRates(element, { history, totals }, nodes) {
  const rate = (name) => h("div", {}, `${texts[name]} `, h("strong", {}, amount(history[name].at(-1))), curve(history[name], texts[name]));
  const memory = nodes.reduce((sum, item) => sum + (item.broker.resident_bytes ?? 0), 0);
  fill(
    element,
    h("h2", {}, texts.rates),
    rate("received"),
    rate("sent"),
    h("p", {}, h("a", { href: link("clients", { sort: "received" }) }, texts.whoSends)),
    facts([texts.dropped, texts.since(count(totals.dropped))], [texts.refused, texts.since(count(totals.refused))], [texts.memory, bytes(memory)])
  );
}

function showBridges(element, bridges) {
  const labels = words.bridges;
  const state = (bridge) => [
    h("span", { class: bridge.state === "connected" ? "good" : "warn" }, labels.states[bridge.state]),
    bridge.error && h("div", { class: "weak" }, bridge.error),
  ];
  const columns = [
    [words.name, (bridge) => bridge.name, "short"],
    [words.node, (bridge) => bridge.node, "short"],
    [words.state, (bridge) => h("div", {}, state(bridge))],
    [labels.address, (bridge) => bridge.address ?? "–"],
    [labels.queued, (bridge) => `${count(bridge.queued_messages)} (${bytes(bridge.queued_bytes)})`, "number"],
    ...["sent", "received", "rejected", "dropped"].map((name) => [labels[name], (bridge) => count(bridge[name]), "number"]),
  ];
  fill(element, bridges.length > 0 && [h("h2", {}, labels.title), table(labels.title, columns, bridges)]);
}

/** Each leads to its client, unless that is the one `here`. */
export function showEvents(items, here) {
  return h(
    "ul",
    { class: "plain" },
    items.map((item) => {
      const [text, id] = [item.text, item.client];
      const what = id && id !== here ? h("a", { href: link("client", { id }), "data-key": `${item.time}${text}` }, text) : text;
      return h("li", {}, h("span", { class: "weak" }, `${clock(item.time)} ${item.node} `), what);
    })
  );
}
