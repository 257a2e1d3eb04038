// The frame around the views: where one is, the menu, keys, logins.

import { ask, hasLogin, logIn, logOut } from "./api.js";
import { field, fill, h, link } from "./dom.js";
import { words } from "./words.js";

const views = {
  overview: () => import("./overview.js"),
  find: () => import("./find.js"),
  clients: () => import("./clients.js"),
  client: () => import("./client.js"),
  subscriptions: () => import("./subscriptions.js"),
  topics: () => import("./topics.js"),
  retained: () => import("./retained.js"),
  publish: () => import("./publish.js"),
  access: () => import("./access.js"),
  log: () => import("./log.js"),
  node: () => import("./node.js"),
};
const letters = { o: "overview", f: "find", c: "clients", s: "subscriptions", t: "topics", p: "publish", r: "retained", a: "access", l: "log" };
const above = { client: "clients", node: "overview" };

const main = document.getElementById("main");
const menu = document.getElementById("menu");
const search = document.getElementById("search");
const skip = document.querySelector(".skip");
let current = new AbortController();
let shown;

// A click is lost if what it is for is made anew between press and release.
let pressed = -Infinity;
addEventListener("pointerdown", () => (pressed = performance.now()));
addEventListener("pointerup", () => (pressed = -Infinity));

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
    /** Asks again and again while the page is seen. Large clusters are asked less often, as an answer costs them more. */
    async repeat(seconds, body) {
      let before = 0;
      while (!signal.aborted) {
        const begin = performance.now();
        if (!document.hidden && begin - pressed > 1000) {
          try {
            await body();
          } catch (error) {
            if (!signal.aborted) toast(error.message);
          }
        }
        // One slow answer says nothing about the cluster's size.
        const taken = performance.now() - begin;
        const pause = Math.max(seconds * 1000, 20 * Math.min(before, taken));
        before = taken;
        await new Promise((done) => setTimeout(done, pause));
      }
    },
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
  fill(
    menu,
    Object.keys(views)
      .filter((view) => !(view in above))
      .map((view) => h("a", { href: link(view), "aria-current": view === chosen && "page" }, words.views[view]))
  );
  // A view that is opened again stays until it is replaced, so that its form keeps the focus.
  if (name !== shown) fill(main, h("p", { class: "weak" }, words.loading));
  shown = name;
  document.title = `${words.views[chosen]} – Dunlin`;
  try {
    const { show } = await views[name]();
    if (!signal.aborted) await show(main, parameters, surroundings(signal));
  } catch (error) {
    if (!signal.aborted) fill(main, h("p", { class: "note bad" }, error.message));
  }
}

// MARK: Logins

const login = document.getElementById("login");

function showLogin() {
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
    h("p", {}, texts.text),
    location.protocol === "http:" && !local && h("p", { class: "note" }, texts.open),
    h("p", {}, field(texts.user, h("input", { name: "user", autocomplete: "username", required: true }))),
    h("p", {}, field(texts.password, h("input", { name: "password", type: "password", autocomplete: "current-password" }))),
    problem,
    h("p", {}, h("button", { class: "main" }, texts.submit)),
    h("p", { class: "weak" }, texts.orLink, " ", h("code", {}, "node console"))
  );
  const dialog = h("dialog", { onclose: () => dialog.remove() }, form);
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
  login.textContent = words.login.out;
  login.hidden = !hasLogin();
  try {
    await ask("session");
    open();
  } catch (error) {
    if (error.status !== 401) {
      fill(main, h("p", { class: "note bad" }, error.message));
      setTimeout(begin, 2000);
    }
  }
}

login.addEventListener("click", async () => {
  await logOut();
  // Nothing that was seen or typed stays for the next one at this screen.
  location.reload();
});
addEventListener("login-needed", showLogin);

// MARK: Colours

const theme = document.getElementById("theme");
const themes = ["auto", "light", "dark"];

function showTheme() {
  const chosen = localStorage.getItem("dunlin-theme") ?? "auto";
  if (chosen === "auto") delete document.documentElement.dataset.theme;
  else document.documentElement.dataset.theme = chosen;
  theme.textContent = { auto: "◐", light: "☀", dark: "☾" }[chosen];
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
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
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
  const isInForm = place().name === shown && document.activeElement.closest("main form, .tree");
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
showTheme();
begin();
