// Lists and purges the queued messages of a client, bridge or share group.

import { act, ask } from "./api.js";
import { durationAttributes, field, fill, h, inSeconds, link, query } from "./dom.js";
import { bytes, count, duration, plural } from "./format.js";
import { clientLink, pager, pageSize } from "./listing.js";
import { listedPreview } from "./payload.js";
import { dataTable } from "./table.js";
import { badge, card, emptyState, missingNotes, pageHeader } from "./ui.js";
import { words } from "./words.js";

const messages = (number) => plural(number, ["message", "messages"]);

const texts = {
  title: (id) => `Queue of ${id}`,
  description: "Queued and in-flight messages. Purging deletes messages and keeps the subscriptions.",
  needsOperate: "Viewing a queue requires the operate permission.",
  filter: "Topic filter",
  olderThan: "Older than",
  table: "Messages",
  states: { queued: "queued", in_flight: "in flight" },
  total: (number) => `${messages(number)} in the queue`,
  listed: (number) => `${messages(number)} on this page. Search again to refresh.`,
  empty: "The queue is empty.",
  noMatch: "No matching messages.",
  noMore: "No more messages.",
  notKept: "not stored for a clean session",
  purge: "Purge",
  notApplied: "The filters have changed. Search first, so that the list shows the messages to be deleted.",
  confirm: (id, topic, seconds) =>
    `Delete all messages${topic ? ` that match ${topic}` : ""}${seconds ? `${topic ? " and" : " that"} are older than ${seconds} s` : ""} from the queue of ${id}? This cannot be undone.`,
  purging: (deleted) => `Purging… ${count(deleted)} deleted so far.`,
  deleted: (number) => `Deleted ${messages(number)}.`,
  kept: (number) => `${messages(number)} in flight to a connected client could not be deleted.`,
  skipped: (names) => `Messages on ${names.join(", ")} were not deleted, because no response was received.`,
  noAnswer: "the node is not responding.",
  failed: (reason) => `The purge did not finish: ${reason}`,
};

const isGroup = (id) => id.startsWith("$share/");

/** The text and address of the view that the queue belongs to. */
function parentOf(id) {
  if (isGroup(id)) return [words.views.subscriptions, link("subscriptions")];
  return id.startsWith("$bridge/") ? [words.views.bridges, link("bridges")] : [id, link("client", { id })];
}

export async function show(main, { id = "", topic, "older-than": olderThan, after }, view) {
  view.title(texts.title(id));
  const header = pageHeader(texts.title(id), { description: texts.description, back: parentOf(id) });
  if ((await ask("session", {}, view.signal)).right !== "operate") return fill(main, header, h("p", { class: "note" }, texts.needsOperate));
  const selection = { id, topic, "older-than": inSeconds(olderThan) };
  const form = query(
    (asked) => view.go("queue", { id, ...asked }),
    h("div", { class: "wide" }, field(texts.filter, h("input", { name: "topic", value: topic, placeholder: words.examples.filter }))),
    field(texts.olderThan, h("input", { name: "older-than", ...durationAttributes, value: olderThan })),
    h("button", { class: "main" }, words.search)
  );
  const [outcome, list] = [h("div", { role: "status" }), h("div", {}, h("p", { class: "weak" }, words.loading))];
  const purgeButton = h("button", { class: "small danger", onclick: onPurge }, texts.purge);
  fill(main, header, form, outcome, list);

  async function load(cursor) {
    try {
      fill(list, listCard(await readPage(selection, cursor, view.signal), selection, cursor, purgeButton));
    } catch (error) {
      if (![400, 404, 409].includes(error.status)) throw error;
      fill(list, h("p", { class: "note bad" }, error.message));
    }
  }

  async function onPurge() {
    // A filter that was typed but not applied must not be ignored, or more would be deleted than intended.
    if (form.elements.topic.value !== (topic ?? "") || form.elements["older-than"].value !== (olderThan ?? "")) {
      return fill(outcome, h("p", { class: "note" }, texts.notApplied));
    }
    if (!confirm(texts.confirm(id, topic, selection["older-than"]))) return;
    purgeButton.disabled = true;
    const { text, tone } = await purge(selection, (deleted) => fill(outcome, h("p", { class: "note info" }, texts.purging(deleted))));
    if (view.signal.aborted) return view.say(text);
    fill(outcome, h("p", { class: `note ${tone}` }, text));
    purgeButton.disabled = false;
    history.replaceState(null, "", link("queue", selection));
    await load().catch((error) => view.signal.aborted || fill(list, h("p", { class: "note bad" }, error.message)));
  }

  await load(after);
}

/** A request is limited in time, so a page of rare matches can take several. */
async function readPage(selection, after, signal) {
  const page = await ask("queue", { ...selection, after, limit: pageSize }, signal);
  while (page.next && page.items.length < pageSize) {
    const { items, next } = await ask("queue", { ...selection, after: page.next, limit: pageSize - page.items.length }, signal);
    page.items.push(...items);
    page.next = next;
  }
  return page;
}

/** Continues even if the user leaves the view. Returns the `text` and `tone` of the result. */
async function purge(selection, onProgress) {
  let [deleted, kept, after, failure] = [0, 0];
  const skipped = [];
  try {
    do {
      onProgress(deleted);
      const answer = await act("DELETE", "queue", { ...selection, after });
      deleted += answer.deleted;
      kept += answer.kept;
      skipped.push(...answer.nodes.map(({ name }) => words.nodeName(name)));
      after = answer.next;
    } while (after);
  } catch (error) {
    failure = texts.failed(error.status === 0 ? texts.noAnswer : error.message);
  }
  const problems = [kept > 0 && texts.kept(kept), skipped.length > 0 && texts.skipped(skipped), failure].filter(Boolean);
  return { text: [texts.deleted(deleted), ...problems].join(" "), tone: failure ? "bad" : problems.length > 0 ? "" : "good" };
}

function columns(id) {
  const payload = (item) => h("span", { class: "mono payload-line" }, item.topic === undefined ? "–" : listedPreview(item));
  return [
    { heading: "Topic", cell: (item) => item.topic ?? h("span", { class: "weak" }, texts.notKept), class: "queue-topic" },
    { heading: "Payload", cell: payload, class: "payload-cell retained-value" },
    isGroup(id) && { heading: "Member", cell: (item) => clientLink(item.client), class: "list-text" },
    { heading: words.state, cell: ({ state }) => badge(texts.states[state] ?? state, state === "in_flight" && "info"), class: "short" },
    { heading: "QoS", cell: (item) => item.qos, class: "number" },
    { heading: "Size", cell: (item) => (item.payload_size === undefined ? "–" : bytes(item.payload_size)), class: "number" },
    { heading: "Age", cell: (item) => (item.age_seconds === undefined ? "–" : duration(item.age_seconds)), class: "number" },
  ].filter(Boolean);
}

function listCard({ items, count: total, next, nodes }, selection, after, purgeButton) {
  const empty = after ? texts.noMore : selection.topic || selection["older-than"] ? texts.noMatch : texts.empty;
  const table = dataTable(texts.table, columns(selection.id), { empty: emptyState(empty) });
  table.update(items);
  const hasMessages = items.length > 0 || Boolean(after);
  const footer = hasMessages && pager(texts.listed(items.length), { after, next, addressOf: (after) => link("queue", { ...selection, after }) });
  const title = total === undefined ? texts.table : texts.total(total);
  return [missingNotes(nodes), card(title, { flush: true, actions: hasMessages && purgeButton }, table.element, footer)];
}
