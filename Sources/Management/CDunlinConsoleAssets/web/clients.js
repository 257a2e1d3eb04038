// The list of all connections and offline sessions.

import { ask } from "./api.js";
import { choice, field, fill, h, link } from "./dom.js";
import { age, bytesASecond, count, plural } from "./format.js";
import { clearLink, clientLink, isBridgeSession, liveList, nodeField, pager, pageSize, searchField, stateBadge, toolbar } from "./listing.js";
import { costChoices, exposure, remedies, texts as protectionTexts } from "./protection.js";
import { dataTable } from "./table.js";
import { emptyState, pageHeader } from "./ui.js";
import { words } from "./words.js";

const texts = {
  title: "Clients",
  description: "Connections and offline sessions on all nodes.",
  search: "Client ID, user or address",
  searchHint: "Any part, or a pattern such as press-*",
  scope: "Search in",
  scopes: [["", "all fields"], ["id", "ID"], ["user", "user"], ["address", "address"]],
  states: [["", "all"], ["connected", "connected"], ["disconnected", "offline"]],
  sort: "Sort by",
  orders: [["", "node"], ["received", "send rate"], ["sent", "receive rate"], ["queued", "queued messages"], ["dropped", "dropped messages"]],
  id: "Client",
  since: "Duration",
  user: "User",
  address: "Address",
  version: "MQTT",
  session: "Session",
  persistent: "persistent",
  clean: "clean",
  subscriptions: "Subscriptions",
  queued: "Queued",
  dropped: "Dropped",
  received: "Send rate",
  sent: "Receive rate",
  none: "No clients yet.",
  noneText: "A client appears here when it connects to any node.",
  test: "Connect a test client",
  noMatch: "No matching clients.",
  gone: (text) => `The client may have disconnected. Search recent events for “${text}”`,
  onePage: (rows) => `${count(rows)} on this page. “Queued” and “Sort by” rank all clients; other columns sort only this page.`,
  byState: (connected, offline) => ` (${count(connected)} connected, ${count(offline)} offline)`,
  bridgeSessions: ["bridge session", "bridge sessions"],
  top: `The top ${pageSize} clients.`,
};

/** The API parameter that searches each field. */
const searchParameters = new Map([["id", "search"], ["user", "user"], ["address", "address"]]);

export function show(main, parameters, view) {
  const { search, state, failover, sort, node, after } = parameters;
  const form = toolbar(
    (asked) => view.go("clients", asked),
    searchField(texts.search, search, texts.searchHint),
    field(texts.scope, choice("in", texts.scopes, parameters.in)),
    field(words.state, choice("state", texts.states, state)),
    field(protectionTexts.heading, choice("failover", costChoices, failover)),
    nodeField(node, view),
    field(texts.sort, choice("sort", texts.orders, sort))
  );
  const table = dataTable(texts.title, columns(Boolean(sort), Boolean(failover)), {
    empty: empty(parameters),
    sort: sort ? { key: sort, descending: true } : undefined,
    onsort({ key }) {
      if (texts.orders.some(([order]) => order === key)) view.go("clients", { ...parameters, sort: key, after: undefined });
    },
  });
  const request = { [searchParameters.get(parameters.in) ?? "any"]: search, state, failover, sort, node, after, limit: pageSize };
  const footer = ({ items, next }) => {
    if (after || next) return pager(texts.onePage(items.length), { after, next, addressOf: (after) => link("clients", { ...parameters, after }) });
    return items.length > 0 && pager(sort && items.length === pageSize ? texts.top : summary(items));
  };
  async function load() {
    const answer = await ask("clients", request, view.signal);
    // Rankings include bridges, because the totals of queued messages and of traffic do.
    return search || sort ? answer : { ...answer, items: answer.items.filter(({ id }) => !isBridgeSession(id)) };
  }
  const list = liveList(view, sort ? 2 : 5, table, load, footer);
  fill(main, pageHeader(texts.title, { description: texts.description }), form, list, failover === "messages" && remedies());
}

/** Counts the listed clients as Overview does. */
function summary(items) {
  const clients = items.filter(({ id }) => !isBridgeSession(id));
  const connected = clients.filter(({ state }) => state === "connected").length;
  const bridges = items.length - clients.length;
  return [
    plural(clients.length, words.clients),
    connected < clients.length && texts.byState(connected, clients.length - connected),
    bridges > 0 && ` and ${plural(bridges, texts.bridgeSessions)}`,
  ];
}

function empty({ search, state, failover, sort, node, after }) {
  if (!(search || state || failover || sort || node || after)) {
    return emptyState(texts.none, texts.noneText, { icon: "clients", action: h("a", { class: "button", href: link("publish") }, texts.test) });
  }
  const events = search ? h("a", { href: link("log", { text: search.replaceAll("*", "") }) }, texts.gone(search)) : undefined;
  return emptyState(texts.noMatch, events, { icon: "find", action: clearLink("clients") });
}

/** Nodes measure traffic only for a ranked list. */
function columns(isRanked, showsExposure) {
  const since = (item) => item.connected_since ?? item.disconnected_since;
  const plain = (heading, value, kind) => ({ heading, cell: value, value, class: kind });
  const ranked = (key, cell) => ({ heading: texts[key], key, order: "descending", class: "number", cell });
  const dropped = (number) => h("span", { class: number > 0 && "bad" }, count(number));
  const traffic = [
    ranked("received", (item) => item.traffic && bytesASecond(item.traffic.received_bytes)),
    ranked("sent", (item) => item.traffic && bytesASecond(item.traffic.sent_bytes)),
    ranked("dropped", (item) => item.traffic && dropped(item.traffic.dropped_messages)),
  ];
  const session = [
    plain(texts.version, (item) => item.version, "short list-minor"),
    plain(texts.session, (item) => ({ true: texts.persistent, false: texts.clean })[item.persistent], "short list-minor"),
    plain(texts.subscriptions, (item) => item.subscriptions, "number list-minor"),
  ];
  const protection = [{ heading: protectionTexts.heading, cell: (item) => item.failover && exposure(item.failover) }];
  return [
    { heading: texts.id, cell: (item) => clientLink(item.id), value: (item) => item.id },
    { heading: words.state, cell: (item) => stateBadge(item.state === "connected"), value: (item) => item.state, class: "short list-state" },
    { heading: texts.since, cell: (item) => age(since(item)), value: (item) => -Date.parse(since(item)), class: "short list-minor" },
    plain(texts.user, (item) => item.user, "list-text"),
    plain(texts.address, (item) => item.address, "mono short"),
    plain(words.node, (item) => words.nodeName(item.node), "short"),
    ...(isRanked ? traffic : showsExposure ? protection : session),
    ranked("queued", (item) => count(item.queued_messages)),
  ];
}
