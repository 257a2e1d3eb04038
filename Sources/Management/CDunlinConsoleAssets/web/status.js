// The status shown around every view: the alert indicator and the warning about stale data.

import { ask } from "./api.js";
import { fill, h } from "./dom.js";
import { clock, duration, plural } from "./format.js";
import { onFreshness, poll, refreshNow } from "./freshness.js";
import { icon } from "./ui.js";
import { words } from "./words.js";

const texts = words.stale;
const [banner, indicator, updatedLabel] = ["stale", "health", "updated"].map((id) => document.getElementById(id));
const events = new EventTarget();
let alerts;
let monitoring = new AbortController();
let needsLogin = false;
let drawn;

// A tab that was hidden is stale until its first refresh. The banner waits for that, so that it does not flash.
let returned = -Infinity;
addEventListener("visibilitychange", () => (returned = performance.now()), { capture: true });

/** Calls `listener` with the latest response to `GET alerts`, if there is one, and with each later one. */
export function onAlerts(listener, signal) {
  events.addEventListener("alerts", () => listener(alerts), { signal });
  if (alerts && !signal.aborted) listener(alerts);
}

const identity = ({ items, nodes }) => JSON.stringify([items.map(({ kind, node }) => [kind, node]), nodes]);

/** Starts monitoring the node, or restarts after a login. */
export function monitor() {
  monitoring.abort();
  monitoring = new AbortController();
  needsLogin = false;
  const { signal } = monitoring;
  function request(path) {
    if (needsLogin) throw new Error(texts.login);
    return ask(path, {}, signal);
  }
  async function loadAlerts() {
    const previous = alerts;
    alerts = await request("alerts");
    events.dispatchEvent(new Event("alerts"));
    if (previous && identity(previous) !== identity(alerts)) refreshNow();
  }
  // This request does not wait for peers, so it distinguishes a hung node from a slow cluster.
  poll(2, () => request("session"), { signal, graceMs: 4500, backsOff: false, overdue: words.noAnswer });
  poll(3, loadAlerts, { signal, graceMs: 6000, backsOff: false });
}

addEventListener("login-needed", () => (needsLogin = true));

function health(isStale) {
  if (isStale || !alerts) return { tone: "", name: "info", text: words.health.unknown };
  const { items, nodes } = alerts;
  if (items.length > 0) {
    return { tone: items.some((item) => item.severity === "critical") ? "bad" : "warn", name: "warning", text: plural(items.length, words.health.alerts) };
  }
  return nodes?.length > 0 ? { tone: "warn", name: "info", text: words.health.partial } : { tone: "good", name: "check", text: words.health.none };
}

onFreshness(({ problem, updated }) => {
  document.documentElement.toggleAttribute("data-stale", Boolean(problem));
  updatedLabel.textContent = updated ? texts.age(duration((Date.now() - updated) / 1000)) : "";
  const { tone, name, text } = health(Boolean(problem));
  const showsBanner = Boolean(problem) && !document.hidden && performance.now() - returned > 1000;
  // Screen readers announce the banner each time it is drawn.
  const state = JSON.stringify([tone, text, showsBanner && problem]);
  if (state === drawn) return;
  drawn = state;
  indicator.className = tone;
  fill(indicator, icon(name), text);
  const title = updated ? texts.since(clock(updated)) : texts.title;
  fill(banner, showsBanner && [icon("warning"), h("span", {}, h("strong", {}, title), " ", problem)]);
});
