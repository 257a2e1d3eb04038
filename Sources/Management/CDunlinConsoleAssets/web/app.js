// The frame around the views: where one is, the menu, keys, logins.

import { ask, hasLogin, logIn, logOut } from "./api.js";
import { field, fill, h, link } from "./dom.js";
import { onStale, poll, problemReporter } from "./freshness.js";
import { monitor, onAlerts } from "./status.js";
import { icon } from "./ui.js";
import { words } from "./words.js";

const views = {
  overview: () => import("./overview.js"),
  alerts: () => import("./alerts.js"),
  find: () => import("./find.js"),
  clients: () => import("./clients.js"),
  client: () => import("./client.js"),
  queue: () => import("./queue.js"),
  subscriptions: () => import("./subscriptions.js"),
  topics: () => import("./topics.js"),
  retained: () => import("./retained.js"),
  publish: () => import("./publish.js"),
  bridges: () => import("./bridges.js"),
  stations: () => import("./stations.js"),
  access: () => import("./access.js"),
  log: () => import("./log.js"),
  node: () => import("./node.js"),
};
const letters = { o: "overview", f: "find", c: "clients", s: "subscriptions", t: "topics", p: "publish", r: "retained", b: "bridges", n: "stations", a: "access", l: "log" };
const groups = {
  monitor: ["overview", "clients", "subscriptions", "bridges", "stations"],
  messages: ["topics", "retained", "publish"],
  diagnose: ["find", "log"],
  manage: ["access"],
};
const above = { alerts: "overview", client: "clients", queue: "clients", node: "overview" };

const main = document.getElementById("main");
const content = document.getElementById("view");
const menu = document.getElementById("menu");
const search = document.getElementById("search");
const skip = document.querySelector(".skip");
let current = new AbortController();
let shown;

function place() {
  const [name, query] = location.hash.slice(1).split("?");
  return { name: Object.hasOwn(views, name) ? name : "overview", parameters: Object.fromEntries(new URLSearchParams(query ?? "")) };
}

/** What a view needs beside its parameters. */
function surroundings(signal) {
  return {
    signal,
    title: (text) => (document.title = `${text} – Dunlin`),
    say: toast,
    /** Goes to another address, or opens this one again. */
    go(view, parameters) {
      const to = link(view, parameters);
      if (new URL(to, location).hash === location.hash) open();
      else location.hash = to;
    },
    repeat: (seconds, body) => poll(seconds, body, { signal }),
    onStale: (listener) => onStale(listener, signal),
    onAlerts: (listener) => onAlerts(listener, signal),
    setStale: problemReporter(signal),
  };
}

let silence;
function toast(text) {
  document.getElementById("toast").textContent = text;
  clearTimeout(silence);
  silence = setTimeout(() => (document.getElementById("toast").textContent = ""), 8000);
}

async function open() {
  current.abort();
  current = new AbortController();
  const { signal } = current;
  const { name, parameters } = place();
  const chosen = above[name] ?? name;
  const entry = (view) => h("a", { href: link(view), "aria-current": view === chosen && "page" }, icon(view), words.views[view]);
  fill(menu, Object.entries(groups).map(([group, names]) => [h("span", {}, words.groups[group]), names.map(entry)]));
  // A view that is opened again stays until it is replaced, so that its form keeps the focus.
  if (name !== shown) fill(content, h("p", { class: "weak" }, words.loading));
  shown = name;
  document.title = `${words.views[chosen]} – Dunlin`;
  let module;
  try {
    module = await views[name]();
    if (!signal.aborted) await module.show(content, parameters, surroundings(signal));
  } catch (error) {
    if (signal.aborted) return;
    // Browsers cache a failed import until the page is reloaded.
    const retry = module ? open : () => location.reload();
    fill(content, h("p", { class: "note bad" }, error.message), h("button", { onclick: retry }, words.retry));
    if (!module || [0, 502, 504].includes(error.status)) retryOnRecovery(retry, signal);
  }
}

function retryOnRecovery(retry, signal) {
  let wasStale = false;
  onStale((isStale) => {
    if (wasStale && !isStale) retry();
    wasStale = isStale;
  }, signal);
}

// MARK: Logins

const login = document.getElementById("login");

/** `reason` says which action needs a login. Without it, the whole console needs one, so there is no Cancel button. */
function showLogin(reason) {
  if (document.querySelector("dialog[open]")) return;
  const texts = words.login;
  const local = ["localhost", "127.0.0.1", "[::1]"].includes(location.hostname);
  const problem = h("p", { class: "bad", role: "alert" });
  const form = h(
    "form",
    {
      async onsubmit(event) {
        event.preventDefault();
        try {
          await logIn(Object.fromEntries(new FormData(form)));
          dialog.close();
          begin();
        } catch (error) {
          problem.textContent = error.message;
        }
      },
    },
    h("h1", {}, texts.title),
    reason && h("p", { class: "note info" }, reason),
    h("p", {}, texts.text),
    location.protocol === "http:" && !local && h("p", { class: "note" }, texts.open),
    h("p", {}, field(texts.user, h("input", { name: "user", autocomplete: "username", required: true }))),
    h("p", {}, field(texts.password, h("input", { name: "password", type: "password", autocomplete: "current-password" }))),
    problem,
    h(
      "p",
      { class: "actions" },
      h("button", { class: "main" }, texts.submit),
      reason && h("button", { type: "button", onclick: () => dialog.close() }, texts.cancel)
    ),
    h("p", { class: "weak" }, texts.orLink, " ", h("code", {}, "dunlin console"))
  );
  const dialog = h("dialog", { class: "login", onclose: () => dialog.remove() }, form);
  document.body.append(dialog);
  dialog.showModal();
}

/** Opens the view once it is known who one is. */
async function begin() {
  const key = new URLSearchParams(location.hash.slice(1)).get("key");
  if (key) {
    history.replaceState(null, "", link("overview"));
    await logIn({ key }).catch((error) => toast(error.message));
  }
  fill(login, icon("logout"), words.login.out);
  login.hidden = !hasLogin();
  try {
    await ask("session");
    monitor();
    open();
  } catch (error) {
    // The user may close the login dialog.
    if (error.status === 401) return fill(content, h("button", { onclick: () => showLogin() }, words.login.show));
    fill(content, h("p", { class: "note bad" }, error.message));
    setTimeout(begin, 2000);
  }
}

login.addEventListener("click", async () => {
  await logOut();
  // Nothing that was seen or typed stays for the next one at this screen.
  localStorage.removeItem("dunlin-sent");
  location.reload();
});
addEventListener("login-needed", () => showLogin());
addEventListener("login-offered", (event) => showLogin(event.detail));
addEventListener("login-ended", () => (login.hidden = true));

// MARK: Colours

const theme = document.getElementById("theme");
const themes = ["auto", "light", "dark"];

function showTheme() {
  const chosen = localStorage.getItem("dunlin-theme") ?? "auto";
  if (chosen === "auto") delete document.documentElement.dataset.theme;
  else document.documentElement.dataset.theme = chosen;
  fill(theme, icon(chosen));
  theme.title = words.theme.label + words.theme[chosen];
  theme.setAttribute("aria-label", theme.title);
}

theme.addEventListener("click", () => {
  const chosen = localStorage.getItem("dunlin-theme") ?? "auto";
  localStorage.setItem("dunlin-theme", themes[(themes.indexOf(chosen) + 1) % themes.length]);
  showTheme();
});

// MARK: Keys and search

function showKeys() {
  const dialog = h(
    "dialog",
    { onclose: () => dialog.remove() },
    h("h1", {}, words.keys.title),
    h("dl", {}, words.keys.list.map(([key, text]) => h("div", {}, h("dt", {}, key), h("dd", {}, text)))),
    h("form", { method: "dialog" }, h("button", {}, words.keys.close))
  );
  document.body.append(dialog);
  dialog.showModal();
}

/** Moves between the links of a list. */
function move(step) {
  const links = [...main.querySelectorAll("td a, li a")];
  const index = links.indexOf(document.activeElement);
  links.at(index < 0 ? (step > 0 ? 0 : -1) : Math.max(0, Math.min(links.length - 1, index + step)))?.focus();
}

let isGoing = false;
addEventListener("keydown", (event) => {
  if (event.defaultPrevented || event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  const isWriting = event.target.closest("input, textarea, select");
  if (event.key === "Escape") {
    if (isWriting) isWriting.blur();
    else history.back();
    return;
  }
  if (isWriting) return;
  const view = isGoing && letters[event.key];
  isGoing = event.key === "g";
  if (view) location.hash = link(view);
  else if (event.key === "/") search.elements.text.focus();
  else if (event.key === "?") showKeys();
  else if (event.key === "ArrowDown") move(1);
  else if (event.key === "ArrowUp") move(-1);
  else return;
  event.preventDefault();
});

search.addEventListener("submit", (event) => {
  event.preventDefault();
  const text = search.elements.text.value.trim();
  if (!text) return;
  // A topic has levels; identifiers mostly have none.
  location.hash = text.includes("/") ? link("find", { topic: text }) : link("clients", { search: text });
  search.elements.text.value = "";
});

// Its address would be taken for that of a view.
skip.addEventListener("click", (event) => {
  event.preventDefault();
  main.focus();
});

addEventListener("hashchange", () => {
  // Pasting a login link into an open tab does not load the page.
  if (location.hash.startsWith("#key=")) return location.reload();
  const isInForm = place().name === shown && document.activeElement.closest("main form, [role=tree], .tabs, .segmented, th");
  open();
  if (isInForm) return;
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
  main.scrollTo(0, 0);
});

document.documentElement.lang = words.language;
skip.textContent = words.frame.skip;
menu.setAttribute("aria-label", words.frame.menu);
for (const name of ["aria-label", "placeholder"]) search.elements.text.setAttribute(name, words.frame.search);
search.prepend(icon("find"));
showTheme();
begin();
