// The cluster's users, roles and bans.

import { act, ask } from "./api.js";
import { fill, h, link, table } from "./dom.js";
import { addBan, editRole, editUser, outcome } from "./editor.js";
import { duration } from "./format.js";
import { words } from "./words.js";

const texts = words.access;
const lists = {
  users: { add: editUser, columns: userColumns },
  roles: { add: editRole, columns: roleColumns },
  bans: { add: addBan, columns: banColumns },
};

const values = (list) => list.length > 0 && h("div", {}, list.map((value) => h("div", {}, value)));
const named = (name, { conflict }) => h("div", {}, name, conflict && h("div", { class: "warn" }, texts.conflict));

export async function show(main, parameters, view) {
  const { right } = await ask("session", {}, view.signal);
  const sections = await Promise.all(Object.keys(lists).map((list) => section(list, parameters, right === "operate", view)));
  if (!view.signal.aborted) fill(main, h("h1", {}, words.views.access), sections);
}

/** `parameters` holds the page cursor of each list. */
async function section(list, parameters, mayChange, view) {
  const [warning, content] = [h("div"), h("div")];

  /** `change` resolves to the API's response, or to a false value if it was cancelled. */
  function button(text, subject, change) {
    const onclick = async () => {
      try {
        const answer = await change();
        if (!answer) return;
        view.say(outcome(answer));
        fill(warning, answer.pending.length > 0 && h("p", { class: "note" }, outcome(answer)));
      } catch (error) {
        view.say(error.message);
      }
      await load();
    };
    const label = subject && `${text} ${subject}`;
    return mayChange && [h("button", { onclick, "aria-label": label, "data-key": label }, text), " "];
  }

  async function load() {
    const page = (after, text) => [h("a", { href: link("access", { ...parameters, [list]: after }) }, text), " "];
    try {
      const { items, next } = await ask(list, { after: parameters[list], limit: 50 }, view.signal);
      fill(
        content,
        h("p", {}, button(texts.add[list], undefined, () => lists[list].add(undefined, view))),
        items.some((item) => item.conflict) && h("p", { class: "note" }, texts.conflicts),
        table(texts[list], lists[list].columns(button, view), items, texts.empty[list]),
        h("p", {}, parameters[list] && page(undefined, words.first), next && page(next, words.more))
      );
    } catch (error) {
      // 409 explains which setting the node lacks.
      fill(content, h("p", { class: error.status === 409 ? "weak" : "note bad" }, error.message));
    }
  }

  await load();
  return h("section", {}, h("h2", {}, texts[list]), warning, content);
}

function userColumns(button, view) {
  const actions = (user) => {
    const { name, disabled } = user;
    return [
      button(texts.edit, name, () => editUser(user, view)),
      button(disabled ? texts.enable : texts.disable, name, () => act("POST", "user", { name }, { disabled: !disabled })),
      button(texts.delete, name, () => confirm(texts.deleteUser(name)) && act("DELETE", "user", { name })),
    ];
  };
  return [
    [words.name, (user) => named(user.name, user)],
    [texts.roles, (user) => values(user.roles)],
    [texts.kinds.client, (user) => user.client_id],
    [words.state, (user) => (user.disabled ? texts.disabled : texts.enabled), "short"],
    ["", actions, "number"],
  ];
}

function roleColumns(button, view) {
  const actions = (role) => [
    button(texts.edit, role.name, () => editRole(role, view)),
    button(texts.delete, role.name, () => confirm(texts.deleteRole(role.name)) && act("DELETE", "role", { name: role.name })),
  ];
  return [
    [words.name, (role) => named(role.name, role)],
    ...["read", "write", "deny"].map((rule) => [texts[rule], (role) => values(role[rule])]),
    ["", actions, "number"],
  ];
}

function banColumns(button) {
  const lift = ({ kind, value }) => button(texts.lift, value, () => confirm(texts.liftBan(value)) && act("DELETE", "ban", { kind, value }));
  return [
    [words.value, (ban) => named(ban.value, ban)],
    [texts.kind, (ban) => texts.kinds[ban.kind], "short"],
    [texts.remaining, (ban) => (typeof ban.seconds === "number" ? duration(ban.seconds) : texts.permanent), "short"],
    [texts.reason, (ban) => ban.reason],
    ["", lift, "number"],
  ];
}
