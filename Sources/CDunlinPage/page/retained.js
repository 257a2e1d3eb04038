// Retained messages: what is their value, and which are to go?

import { act, ask, download } from "./api.js";
import { field, fill, h, link, query, save, table } from "./dom.js";
import { age, bytes, duration, payload } from "./format.js";
import { words } from "./words.js";

const texts = words.retained;

export async function show(main, parameters, view) {
  view.title(texts.title);
  const form = query(
    (asked) => view.go("retained", asked),
    h("div", { class: "wide" }, field(texts.filter, h("input", { name: "filter", value: parameters.filter, placeholder: words.examples.filter }))),
    h("button", { class: "main" }, words.search)
  );
  const list = h("div", {}, h("p", { class: "weak" }, words.loading));
  fill(main, h("h1", {}, texts.title), form, list);
  const { items, next } = await ask("retained", { ...parameters, limit: 100 }, view.signal);
  const chosen = new Set();
  const button = h("button", { disabled: true, onclick: () => remove([...chosen], view) }, texts.delete(0));
  const box = (item) =>
    h("input", {
      type: "checkbox",
      "aria-label": `${texts.choose} ${item.topic}`,
      onchange(event) {
        if (event.target.checked) chosen.add(item.topic);
        else chosen.delete(item.topic);
        button.disabled = chosen.size === 0;
        button.textContent = texts.delete(chosen.size);
      },
    });
  const get = async (topic) => save(topic.replaceAll("/", "-"), await download("message", { topic }));
  fill(
    list,
    table(
      texts.title,
      [
        ["", box],
        [texts.topic, (item) => h("a", { href: link("find", { topic: item.topic }) }, item.topic)],
        [words.value, payload],
        [texts.size, (item) => h("button", { title: texts.download, onclick: () => get(item.topic) }, `↓ ${bytes(item.payload_size)}`), "number"],
        [texts.published, (item) => age(item.published), "number"],
        [texts.expires, (item) => (item.expiry_seconds === undefined ? texts.never : texts.after(duration(item.expiry_seconds))), "number"],
      ],
      items,
      texts.empty
    ),
    items.length > 0 && h("p", {}, button),
    next && h("p", {}, h("a", { href: link("retained", { ...parameters, after: next }) }, words.more))
  );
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
