// The cluster's users, roles and bans.

import { act, ask } from "./api.js";
import { fill, h, link } from "./dom.js";
import { addBan, editRole, editUser, outcome, texts } from "./editor.js";
import { duration } from "./format.js";
import { onePage, pager, searchField, toolbar } from "./listing.js";
import { dataTable } from "./table.js";
import { badge, card, emptyState, pageHeader } from "./ui.js";
import { words } from "./words.js";

const lists = {
  users: { add: editUser, columns: userColumns, actions: userActions },
  roles: { add: editRole, columns: roleColumns, actions: roleActions },
  bans: { add: addBan, columns: banColumns, actions: banActions },
};
const pageSize = 50;
const searchRequestsMax = 10;

export async function show(main, parameters, view) {
  const { right } = await ask("session", {}, view.signal);
  const sections = Object.keys(lists).map((list) => section(list, parameters, right === "operate", view));
  const form = toolbar((asked) => view.go("access", asked), searchField(texts.search, parameters.search, texts.searchHint));
  fill(main, pageHeader(words.views.access, { description: texts.description }), form, sections.map(({ element }) => element));
  view.repeat(5, () => Promise.all(sections.map(({ load }) => load())));
}

/** The API cannot search these lists, so a search reads a bounded number of large pages. */
async function fetchPage(list, after, search, signal) {
  if (!search) return ask(list, { after, limit: pageSize }, signal);
  const matches = (item) => Object.values(item).flat().some((value) => typeof value === "string" && value.toLowerCase().includes(search.toLowerCase()));
  const found = { items: [], next: after };
  for (let request = 0; request < searchRequestsMax && found.items.length < pageSize; request++) {
    const { items, next } = await ask(list, { after: found.next, limit: 1000 }, signal);
    found.items.push(...items.filter(matches));
    found.next = next;
    if (!next) break;
  }
  return found;
}

/** `parameters` holds the page cursor of each list. */
function section(list, parameters, mayChange, view) {
  const { add, columns, actions } = lists[list];
  const { search, [list]: after } = parameters;
  const [pending, notes, footer] = [h("div", { class: "access-notes" }), h("div", { class: "access-notes" }), h("div")];
  let [shown, latestRequest] = [undefined, 0];

  /** `change` resolves to the API's response, or to a false value if it was cancelled. */
  function button(text, subject, change, style = "quiet") {
    const onclick = async () => {
      try {
        const answer = await change();
        if (!answer) return;
        view.say(outcome(answer));
        fill(pending, answer.pending.length > 0 && h("p", { class: "note" }, outcome(answer)));
        await load();
      } catch (error) {
        if (!view.signal.aborted) view.say(error.message);
      }
    };
    const label = subject && `${text} ${subject}`;
    return h("button", { class: style, onclick, "aria-label": label, "data-key": label }, text);
  }

  const addButton = button(texts.add[list], undefined, () => add(undefined, view), "small");
  const buttons = { heading: "", class: "number", cell: (item) => h("span", { class: "access-actions" }, actions(item, button, view)) };
  const empty = search ? h("p", { class: "empty" }, texts.noMatch) : emptyState(texts.empty[list], texts.emptyText[list], { icon: "access" });
  const table = dataTable(texts[list], [...columns(), ...(mayChange ? [buttons] : [])], { empty });

  async function load() {
    const request = ++latestRequest;
    const page = await fetchPage(list, after, search, view.signal).catch((error) => {
      if (error.status !== 400 && error.status !== 409) throw error;
      return { items: [], status: error.status, problem: error.message };
    });
    // A dialog returns the focus to the button that opened it, so unchanged rows must stay.
    if (request !== latestRequest || JSON.stringify(page) === shown) return;
    shown = JSON.stringify(page);
    const { items, next, status, problem } = page;
    table.element.hidden = addButton.hidden = Boolean(problem);
    table.update(items);
    fill(
      notes,
      // 409 explains which setting the node lacks.
      status === 409 && emptyState(texts.unavailable, problem, { icon: "access" }),
      status === 400 && h("p", { class: "note bad" }, problem),
      items.some((item) => item.conflict) && h("p", { class: "note" }, texts.conflicts)
    );
    const addressOf = (cursor) => link("access", { ...parameters, [list]: cursor });
    fill(footer, (after || next) && pager(search && next ? texts.moreToSearch : onePage(items.length), { after, next, addressOf }));
  }

  return { load, element: card(texts[list], { flush: true, class: "list", actions: mayChange && addButton }, pending, notes, table.element, footer) };
}

const named = (name, { conflict }) => h("div", {}, name, conflict && [" ", badge(texts.conflict, "warn")]);
const plain = (heading, value, kind) => ({ heading, cell: value, value, class: kind });

function userColumns() {
  const clients = ({ name }) => h("a", { href: link("clients", { search: name, in: "user" }) }, name);
  const state = (user) => (user.disabled ? badge(texts.disabled) : badge(texts.enabled, "good"));
  const roles = (user) => user.roles.length > 0 && h("span", { class: "access-roles" }, user.roles.map((role) => badge(role)));
  return [
    { heading: words.name, cell: (user) => named(clients(user), user), value: (user) => user.name },
    { heading: words.state, cell: state, value: (user) => Number(user.disabled), class: "short list-state" },
    { heading: texts.roles, cell: roles, value: (user) => user.roles[0] },
    { heading: texts.kinds.client, cell: (user) => user.client_id ?? h("span", { class: "weak" }, texts.anyClient), value: (user) => user.client_id },
  ];
}

function userActions(user, button, view) {
  const { name, disabled } = user;
  return [
    button(texts.edit, name, () => editUser(user, view)),
    button(disabled ? texts.enable : texts.disable, name, () => act("POST", "user", { name }, { disabled: !disabled })),
    button(texts.delete, name, () => confirm(texts.deleteUser(name)) && act("DELETE", "user", { name }), "quiet danger"),
  ];
}

function roleColumns() {
  const filters = (list) => list.length > 0 && h("div", { class: "mono" }, list.map((filter) => h("div", {}, filter)));
  return [
    { heading: words.name, cell: (role) => named(role.name, role), value: (role) => role.name },
    ...["read", "write", "deny"].map((rule) => ({ heading: texts[rule], cell: (role) => filters(role[rule]) })),
  ];
}

function roleActions(role, button, view) {
  const { name } = role;
  return [
    button(texts.edit, name, () => editRole(role, view)),
    button(texts.delete, name, () => confirm(texts.deleteRole(name)) && act("DELETE", "role", { name }), "quiet danger"),
  ];
}

function banColumns() {
  const remaining = (ban) => (typeof ban.seconds === "number" ? duration(ban.seconds) : texts.permanent);
  return [
    { heading: words.value, cell: (ban) => named(ban.value, ban), value: (ban) => ban.value },
    plain(texts.kind, (ban) => texts.kinds[ban.kind], "short"),
    { heading: texts.remaining, cell: remaining, value: (ban) => ban.seconds ?? Infinity, class: "short" },
    plain(texts.reason, (ban) => ban.reason),
  ];
}

function banActions({ kind, value }, button) {
  return button(texts.lift, value, () => confirm(texts.liftBan(value)) && act("DELETE", "ban", { kind, value }));
}
