// The list of all subscriptions, the share groups, and the subscribers of one topic or filter.

import { ask, Problem } from "./api.js";
import { choice, field, fill, h, link } from "./dom.js";
import { count, duration, plural } from "./format.js";
import { clearLink, clientLink, filterLink, isBridgeSession, liveList, nodeField, onePage, pager, pageSize, queueLink, searchField, stateBadge, toolbar } from "./listing.js";
import { dataTable } from "./table.js";
import { card, emptyState, pageHeader } from "./ui.js";
import { words } from "./words.js";

const texts = {
  title: "Subscriptions",
  description: "Topic filters of connected clients and offline sessions on all nodes.",
  unit: ["subscription", "subscriptions"],
  mode: "Match",
  modes: [["search", "containing text"], ["topic", "receiving a topic"], ["filter", "exact filter"]],
  labels: { search: "Filter or client ID", topic: "Topic", filter: "Topic filter" },
  hints: { search: "Any part of either", topic: words.examples.topic, filter: words.examples.filter },
  filter: "Filter",
  filters: "Filters",
  client: "Client",
  group: "Shared group",
  qos: "QoS",
  queued: "Queued",
  none: "No subscriptions yet.",
  noneText: "A subscription appears here when a client subscribes on any node.",
  noMatch: "No matching subscriptions.",
  wildcards: "Enter a topic without the wildcards + and #.",
  capped: "Each node lists at most 1,000 subscribers, so there may be more.",
  groups: {
    title: "Share groups",
    group: "Group",
    filter: "Topic filter",
    members_connected: "Connected members",
    members_offline: "Offline members",
    queued_messages: "Queued",
    inflight_messages: "In flight",
    oldest: "Oldest message",
    truncated: "Each node reports only its 1,000 groups with the most queued messages, so groups may be missing and totals too low.",
  },
};

export const receiversPerNodeMax = 1000;
const nodeColumn = { heading: words.node, cell: (item) => words.nodeName(item.node), value: (item) => item.node, class: "short" };
const stateColumn = (isConnected) => ({
  heading: words.state,
  cell: (item) => stateBadge(isConnected(item)),
  value: (item) => Number(!isConnected(item)),
  class: "short list-state",
});
const noMatch = () => emptyState(texts.noMatch, undefined, { icon: "find", action: clearLink("subscriptions") });

export function show(main, parameters, view) {
  const mode = ["topic", "filter"].find((name) => parameters[name] || parameters.mode === name) ?? "search";
  const form = toolbar(
    (asked) => view.go("subscriptions", { [asked.mode]: asked.search, mode: asked.search ? undefined : asked.mode, node: asked.node }),
    searchField(texts.labels[mode], parameters[mode], texts.hints[mode]),
    field(texts.mode, choice("mode", texts.modes, mode)),
    nodeField(parameters.node, view)
  );
  const list = mode !== "search" && parameters[mode] ? receivers({ [mode]: parameters[mode] }, parameters.node, view) : all(parameters, view);
  const isUnfiltered = !parameters[mode] && !parameters.node && !parameters.after;
  fill(main, pageHeader(texts.title, { description: texts.description }), form, isUnfiltered && shareGroups(view), list);
}

/** Hidden while there are no groups. The list below it names the nodes that did not respond. */
function shareGroups(view) {
  const labels = texts.groups;
  const counter = (name) => ({ heading: labels[name], cell: (item) => count(item[name]), value: (item) => item[name], class: "number" });
  const membersLink = ({ group, filter }) => h("a", { class: "mono", href: link("subscriptions", { filter: `$share/${group}/${filter}` }) }, filter);
  const oldest = (item) => (item.queued_messages > 0 ? item.oldest_message_age_seconds : undefined);
  const table = dataTable(labels.title, [
    { heading: labels.group, cell: (item) => item.group, value: (item) => item.group },
    { heading: labels.filter, cell: membersLink, value: (item) => item.filter, class: "list-text" },
    ...["members_connected", "members_offline"].map(counter),
    { ...counter("queued_messages"), cell: (item) => queueLink(`$share/${item.group}/${item.filter}`, count(item.queued_messages)) },
    counter("inflight_messages"),
    { heading: labels.oldest, cell: (item) => (oldest(item) === undefined ? "–" : duration(oldest(item))), value: oldest, class: "number" },
  ]);
  const note = h("p", { class: "weak small", hidden: true }, labels.truncated);
  const element = h("div", { class: "share-groups", hidden: true }, card(labels.title, { flush: true }, table.element, note));
  view.repeat(5, async () => {
    const { groups, truncated } = await ask("groups", {}, view.signal);
    element.hidden = groups.length === 0;
    note.hidden = !truncated;
    table.update(groups);
  });
  return element;
}

function all({ search, node, after }, view) {
  const group = (item) => item.filter.match(/^\$share\/([^/]+)\//)?.[1];
  const columns = [
    { heading: texts.filter, cell: (item) => filterLink(item.filter), value: (item) => item.filter },
    { heading: texts.client, cell: (item) => clientLink(item.client), value: (item) => item.client, class: "list-text" },
    stateColumn((item) => item.connected),
    nodeColumn,
    { heading: texts.group, cell: group, value: group, class: "list-minor" },
    { heading: texts.qos, cell: (item) => item.qos, value: (item) => item.qos, class: "number" },
  ];
  const empty = search || node || after ? noMatch() : emptyState(texts.none, texts.noneText, { icon: "subscriptions" });
  const footer = ({ items, next }) => {
    if (after || next) return pager(onePage(items.length), { after, next, addressOf: (after) => link("subscriptions", { search, node, after }) });
    return items.length > 0 && pager(plural(items.length, texts.unit));
  };
  async function load() {
    const answer = await ask("subscription-list", { search, node, after, limit: pageSize }, view.signal);
    return search ? answer : { ...answer, items: answer.items.filter(({ client }) => !isBridgeSession(client)) };
  }
  return liveList(view, 5, dataTable(texts.title, columns, { empty }), load, footer);
}

/** The API reports no subscribers for a topic with wildcards, which would be misleading. */
export async function askReceivers(request, signal) {
  if (/[+#]/.test(request.topic ?? "")) throw new Problem(400, texts.wildcards);
  return ask("subscriptions", request, signal);
}

function receivers(request, node, view) {
  async function load() {
    const answer = await askReceivers(request, view.signal);
    return { ...answer, items: answer.items.filter((item) => !node || item.node === node) };
  }
  return liveList(view, 5, receiverTable(), load, receiverFooter);
}

export const receiverFooter = ({ items }) =>
  items.length > 0 && pager([plural(items.length, words.clients), items.length >= receiversPerNodeMax && `. ${texts.capped}`]);

export const receiverTable = () =>
  dataTable(
    texts.title,
    [
      { heading: texts.client, cell: ({ client }) => clientLink(client.id), value: ({ client }) => client.id },
      stateColumn(({ client }) => client.state === "connected"),
      { heading: texts.filters, cell: ({ filters }) => h("div", {}, filters.map((filter) => h("div", {}, filterLink(filter)))), value: ({ filters }) => filters[0] },
      nodeColumn,
      { heading: texts.queued, cell: ({ client }) => queueLink(client.id, count(client.queued_messages)), value: ({ client }) => client.queued_messages, class: "number" },
    ],
    { empty: noMatch() }
  );
