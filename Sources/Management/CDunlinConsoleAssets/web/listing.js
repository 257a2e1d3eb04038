// Parts shared by the searchable, paged lists.

import { ask } from "./api.js";
import { choice, field, fill, h, link, query } from "./dom.js";
import { count } from "./format.js";
import { badge, missingNotes } from "./ui.js";
import { words } from "./words.js";

const texts = {
  connected: "connected",
  offline: "offline",
  clear: "Clear filters",
  onePage: (rows) => `${count(rows)} on this page. Column headers sort only this page.`,
};

export const pageSize = 100;

/** Whether the ID is that of a bridge's internal session. The totals count neither it nor its subscriptions. */
export const isBridgeSession = (id) => id.startsWith("$bridge/") && !id.startsWith("$bridge//jobs/");

export const clientLink = (id) => h("a", { href: link("client", { id }), "data-key": id }, id || '""');

/** `id` is a client ID, `$bridge/NAME` or `$share/GROUP/FILTER`. */
export const queueLink = (id, ...content) => h("a", { href: link("queue", { id }) }, content);

export const filterLink = (filter) => h("a", { class: "mono", href: link("subscriptions", { filter }) }, filter);

export const stateBadge = (isConnected) => (isConnected ? badge(texts.connected, "good") : badge(texts.offline));

export const clearLink = (viewName) => h("a", { class: "button", href: link(viewName) }, texts.clear);

export const searchField = (label, value, placeholder) =>
  h("div", { class: "wide" }, field(label, h("input", { type: "search", name: "search", value, placeholder, autocapitalize: "off", spellcheck: "false" })));

/** A search form that is also submitted when one of its menus changes. */
export function toolbar(onsearch, ...fields) {
  const form = query(onsearch, fields, h("button", { class: "main" }, words.search));
  form.classList.add("list-toolbar");
  form.addEventListener("change", (event) => event.target.matches("select") && form.requestSubmit());
  return form;
}

export function nodeField(chosen, view) {
  const menu = (names) => choice("node", [["", words.all], ...[...new Set(names)].filter(Boolean).map((name) => [name, words.nodeName(name)])], chosen);
  const select = menu([chosen]);
  ask("nodes", {}, view.signal).then(
    ({ items }) => (fill(select, [...menu([...items.map(({ node }) => node.name), chosen]).options]).value = chosen ?? ""),
    // The list itself reports a node that does not respond.
    () => {}
  );
  return field(words.node, select);
}

export const onePage = texts.onePage;

/** The line below a table. `addressOf` returns the address of the page that starts after a cursor. */
export const pager = (summary, { after, next, addressOf } = {}) =>
  h(
    "div",
    { class: "list-pager" },
    h("span", { class: "weak small" }, summary),
    after && h("a", { class: "button small", href: addressOf(undefined) }, words.first),
    next && h("a", { class: "button small", href: addressOf(next), "data-key": words.more }, words.more)
  );

/** Keeps `table` filled with the items that `load` returns. `footer` creates the line below it from each response. */
export function liveList(view, seconds, table, load, footer) {
  const [notes, below] = [h("div"), h("div")];
  // Sorting on the server reopens the view, which replaces the header that has the focus.
  let restoresFocus = document.activeElement.matches("th button");
  view.repeat(seconds, async () => {
    try {
      const answer = await load();
      fill(notes, missingNotes(answer.nodes));
      table.update(answer.items);
      fill(below, footer(answer));
      table.element.hidden = below.hidden = false;
      if (restoresFocus) table.element.querySelector("[aria-sort] button")?.focus();
      restoresFocus = false;
    } catch (error) {
      // Only an invalid search is reported here. Other errors mark the view as stale.
      if (error.status !== 400 && error.status !== 404) throw error;
      fill(notes, h("p", { class: "note bad" }, error.message));
      table.element.hidden = below.hidden = true;
    }
  });
  return h("div", { class: "list" }, notes, table.element, below);
}
