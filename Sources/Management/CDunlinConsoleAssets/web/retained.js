// Lists, downloads and deletes retained messages.

import { act, ask, download } from "./api.js";
import { field, fill, h, link, query, save } from "./dom.js";
import { age, bytes, clock, duration, escapedTopic, plural } from "./format.js";
import { listedPreview } from "./payload.js";
import { dataTable } from "./table.js";
import { card, emptyState, icon, pageHeader } from "./ui.js";
import { words } from "./words.js";

const texts = {
  title: "Retained messages",
  description: "The stored message of each topic, which new subscribers receive first.",
  filter: "Topic filter",
  empty: "No matching retained messages.",
  emptyFiltered: "A filter matches whole levels. End it with /# to include subtopics.",
  emptyAll: "A message appears here when a client publishes it with the retain flag.",
  publish: "Publish a message",
  listed: (number, isPaged) => `${plural(number, ["message", "messages"])}${isPaged ? " on this page" : ""}`,
  loaded: (time) => `Loaded at ${time}. Search again to refresh.`,
  all: "Select all",
  none: "Select none",
  first: "First page",
  next: "Next page",
  delete: (count) => (count ? `Delete ${count} selected` : "Delete selected"),
  sure: (count) => `Delete ${plural(count, ["retained message", "retained messages"])} from all nodes?`,
};

function columns(boxes, mayOperate, view) {
  const name = ({ topic }) => h("div", { class: "retained-topic" }, mayOperate && boxes.get(topic), h("a", { href: link("topics", { filter: topic }) }, escapedTopic(topic)));
  const size = ({ topic, payload_size }) => {
    if (!mayOperate) return bytes(payload_size);
    const onclick = () => download("message", { topic }).then((content) => save(topic.replaceAll("/", "-"), content), (error) => view.say(error.message));
    return h("button", { class: "small quiet", title: "Download", onclick }, bytes(payload_size), icon("download"));
  };
  const expiry = ({ expiry_seconds: seconds }) => (seconds === undefined ? "never" : `in ${duration(seconds)}`);
  return [
    { heading: "Topic", cell: name, value: (item) => item.topic },
    { heading: words.value, cell: (item) => h("span", { class: "mono payload-line" }, listedPreview(item)), class: "payload-cell retained-value" },
    { heading: "Size", cell: size, class: "number", value: (item) => item.payload_size },
    { heading: "Age", cell: (item) => age(item.published), class: "number", value: (item) => -Date.parse(item.published) },
    { heading: "Expires", cell: expiry, class: "number", value: (item) => item.expiry_seconds ?? Number.MAX_VALUE },
  ];
}

function listCard({ items, next }, { after, ...selection }, mayOperate, view) {
  // The broker maintains the `$SYS` topics itself.
  const deletable = items.filter(({ topic }) => !topic.startsWith("$SYS/"));
  const boxes = new Map(deletable.map(({ topic }) => [topic, h("input", { type: "checkbox", "aria-label": `Select ${topic}`, onchange: showSelection })]));
  const chosen = () => [...boxes.keys()].filter((topic) => boxes.get(topic).checked);
  const deleteButton = h("button", { class: "small danger", onclick: () => remove(chosen(), view) });
  const allButton = h("button", { class: "small", onclick: toggleAll });
  function showSelection() {
    const { length } = chosen();
    deleteButton.disabled = length === 0;
    deleteButton.textContent = texts.delete(length);
    allButton.textContent = length < boxes.size ? texts.all : texts.none;
  }
  function toggleAll() {
    const checked = chosen().length < boxes.size;
    for (const box of boxes.values()) box.checked = checked;
    showSelection();
  }
  showSelection();
  const list = dataTable(texts.title, columns(boxes, mayOperate, view), {});
  list.update(items);
  const pageLink = (text, after) => h("a", { class: "button", href: link("retained", { ...selection, after }) }, text);
  return [
    card(texts.listed(items.length, next || after), { flush: true, actions: mayOperate && [allButton, deleteButton] }, list.element),
    (next || after) && h("p", { class: "actions" }, after && pageLink(texts.first), next && pageLink(texts.next, next)),
  ];
}

export async function show(main, parameters, view) {
  view.title(texts.title);
  const form = query(
    (asked) => view.go("retained", asked),
    h("div", { class: "wide" }, field(texts.filter, h("input", { name: "filter", value: parameters.filter, placeholder: words.examples.filter }))),
    h("button", { class: "main" }, words.search)
  );
  const list = h("div", {}, h("p", { class: "weak" }, words.loading));
  fill(main, pageHeader(texts.title, { description: texts.description }), form, list);
  const answer = await ask("retained", { ...parameters, all: parameters.filter ? undefined : true, limit: 100 }, view.signal).catch((error) => {
    if (error.status !== 400) throw error;
    fill(list, h("p", { class: "note bad" }, error.message));
  });
  if (!answer) return;
  const mayOperate = (await ask("session", {}, view.signal)).right === "operate";
  const action = mayOperate && h("a", { class: "button", href: link("publish") }, texts.publish);
  const empty = emptyState(texts.empty, parameters.filter ? texts.emptyFiltered : texts.emptyAll, { icon: "retained", action });
  const loaded = h("p", { class: "weak small" }, texts.loaded(clock(Date.now())));
  fill(list, loaded, answer.items.length > 0 ? listCard(answer, parameters, mayOperate, view) : card(null, {}, empty));
}

async function remove(topics, view) {
  if (!confirm(texts.sure(topics.length))) return;
  try {
    for (const topic of topics) await act("DELETE", "message", { topic });
  } catch (error) {
    view.say(error.message);
  }
  dispatchEvent(new Event("hashchange"));
}
