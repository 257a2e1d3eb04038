// Dialogs that change users, roles and bans.

import { act, offerLogin } from "./api.js";
import { choice, field, h } from "./dom.js";
import { words } from "./words.js";

/** Shared with the Access view. */
export const texts = {
  users: "Users",
  roles: "Roles",
  bans: "Bans",
  add: { users: "Add user", roles: "Add role", bans: "Add ban" },
  empty: { users: "No users.", roles: "No roles.", bans: "No bans." },
  edit: "Edit",
  enable: "Enable",
  disable: "Disable",
  delete: "Delete",
  lift: "Unban",
  cancel: "Cancel",
  enabled: "enabled",
  disabled: "disabled",
  existing: "If the name already exists, the fields that you fill in are updated.",
  password: "Password (empty for certificate or token users)",
  newPassword: "New password (empty to keep it)",
  onlyClient: "Required client ID (optional)",
  perLine: (label) => `${label} (one per line)`,
  read: "Read",
  write: "Write",
  deny: "Deny",
  patterns: "In these topic filters, %u is the user name and %c the client ID. Deny takes precedence.",
  kind: "Kind",
  kinds: { client: "Client ID", user: "User", address: "Address" },
  duration: "Duration",
  times: [["", "permanent"], ["300", "5 minutes"], ["3600", "1 hour"], ["86400", "1 day"], ["604800", "1 week"]],
  remaining: "Time left",
  permanent: "permanent",
  reason: "Reason",
  conflict: "conflict",
  conflicts: "Entries marked as a conflict were changed on several nodes at once. Only what every version allows is permitted until you set them again.",
  deleteUser: (name) => `Delete the user ${name} and their sessions on all nodes?`,
  deleteRole: (name) => `Delete the role ${name} on all nodes?`,
  liftBan: (value) => `Lift the ban on ${value}?`,
  applied: "Applied on all nodes.",
  pending: (names) => `Saved, but still pending on ${names.map(words.nodeName).join(", ")}.`,
  description: "Users, roles and bans apply to every node of the cluster.",
  search: "User, role or ban",
  searchHint: "Name, topic filter or reason",
  emptyText: {
    users: "Add a user for each device or application, and give it a role.",
    roles: "A role lists the topics that its users may read and write.",
    bans: "A ban disconnects and refuses a client ID, a user or an address range.",
  },
  anyClient: "any",
  noMatch: "No matches.",
  moreToSearch: "The search continues on the next page.",
  unavailable: "Not enabled on this node",
};

export const outcome = ({ pending }) => (pending.length ? texts.pending(pending) : texts.applied);

const wide = (label, control) => h("p", { class: "wide" }, field(label, control));
const input = (name, properties) => h("input", { name, autocomplete: "off", ...properties });
const lines = (text) => text.split("\n").filter((line) => line !== "");

// A value that contains a line end would be saved as two values.
const listInput = (name, values = []) =>
  h("textarea", { name, rows: 3, spellcheck: "false", readonly: values.some((value) => /[\r\n]/.test(value)) }, values.join("\n"));

const nameInput = (record, autocomplete = "off") =>
  record
    ? input("name", { hidden: true, value: record.name, autocomplete })
    : [wide(words.name, input("name", { required: true, autocomplete })), h("p", { class: "weak" }, texts.existing)];

/**
 * Resolves to the result of `submit`, or to undefined if the dialog is cancelled.
 * `submit` gets all fields, and the edited ones: sending the others could undo a change made elsewhere.
 * To resolve a conflict, every editable field counts as edited.
 */
function edit(title, fields, submit, view, isConflict = false) {
  let resolve;
  const promise = new Promise((settle) => (resolve = settle));
  const problem = h("p", { class: "bad", role: "alert" });
  const save = h("button", { class: "main" }, words.save);
  const cancel = h("button", { type: "button", onclick: () => dialog.close() }, texts.cancel);
  const form = h("form", { onsubmit }, h("h1", {}, title), fields, problem, h("p", { class: "actions editor-buttons" }, cancel, save));
  const dialog = h("dialog", { class: "editor", "aria-label": title, onclose }, form);
  const initial = new FormData(form);

  async function onsubmit(event) {
    event.preventDefault();
    const all = [...new FormData(form)];
    const edited = all.filter(([name, value]) => value !== initial.get(name) || (isConflict && !form.elements[name].readOnly));
    save.disabled = true;
    try {
      resolve(await submit(Object.fromEntries(all), Object.fromEntries(edited)));
      dialog.close();
    } catch (error) {
      problem.textContent = error.message;
      save.disabled = false;
      save.focus();
      if (error.status !== 401) return;
      dialog.close();
      offerLogin(error.message);
    }
  }
  function onclose() {
    dialog.remove();
    resolve();
  }
  view.signal.addEventListener("abort", () => dialog.close());
  document.body.append(dialog);
  dialog.showModal();
  return promise;
}

export function editUser(user, view) {
  const fields = [
    nameInput(user, "username"),
    wide(user ? texts.newPassword : texts.password, input("password", { type: "password", autocomplete: "new-password" })),
    wide(texts.perLine(texts.roles), listInput("roles", user?.roles)),
    wide(texts.onlyClient, input("client_id", { value: user?.client_id })),
  ];
  const submit = (all, edited) =>
    act("POST", "user", { name: user?.name ?? all.name }, {
      password: edited.password || undefined,
      roles: edited.roles === undefined ? undefined : lines(edited.roles),
      client_id: edited.client_id === "" ? null : edited.client_id,
    });
  return edit(user ? `${texts.edit} ${user.name}` : texts.add.users, fields, submit, view, user?.conflict);
}

export function editRole(role, view) {
  const rules = ["read", "write", "deny"];
  const fields = [nameInput(role), rules.map((rule) => wide(texts.perLine(texts[rule]), listInput(rule, role?.[rule]))), h("p", { class: "weak" }, texts.patterns)];
  const submit = (all, edited) => {
    const filters = rules.filter((rule) => rule in edited).map((rule) => [rule, lines(edited[rule])]);
    return act("POST", "role", { name: role?.name ?? all.name }, Object.fromEntries(filters));
  };
  return edit(role ? `${texts.edit} ${role.name}` : texts.add.roles, fields, submit, view, role?.conflict);
}

/** `known` offers a client's values by kind. Without it, the value is typed. */
export function addBan(known, view) {
  const all = Object.entries(texts.kinds);
  const kinds = known ? all.filter(([kind]) => known[kind]).map(([kind, text]) => [kind, `${text}: ${known[kind]}`]) : all;
  const fields = [
    wide(texts.kind, choice("kind", kinds)),
    !known && wide(words.value, input("value", { required: true })),
    wide(texts.duration, choice("seconds", texts.times, "")),
    wide(texts.reason, input("reason")),
  ];
  const submit = ({ kind, value, seconds }, { reason }) =>
    act("POST", "ban", { kind, value: known ? known[kind] : value }, { seconds: seconds ? Number(seconds) : null, reason });
  return edit(texts.add.bans, fields, submit, view);
}
