// Refreshes data periodically, and tracks whether what the page shows is still current.

import { words } from "./words.js";

/** The longest pause to which slow responses can stretch a polling interval. */
const backoffMaxMs = 15_000;

/** Everything that the page refreshes: `{updated, deadline, problem, overdue}`, with times in milliseconds. */
const sources = new Set();
const events = new EventTarget();

// A click is lost if its target is replaced between press and release.
let pressed = -Infinity;
addEventListener("pointerdown", () => (pressed = performance.now()));
addEventListener("pointerup", () => (pressed = -Infinity));

/**
 * `problem` says why the page is stale, if it is. `updated` is the time of the oldest data that is stale or delayed.
 *
 * This uses the wall clock, because the monotonic clock stops while a computer sleeps.
 */
export function freshness() {
  const now = Date.now();
  const stale = [...sources].filter((source) => source.problem || now > source.deadline);
  const delayed = [...sources].filter((source) => source.isBackingOff && now - source.updated > 9000);
  const times = [...stale, ...delayed].map((source) => source.updated).filter(Boolean);
  return { problem: stale[0]?.problem ?? stale[0]?.overdue, updated: times.length > 0 ? Math.min(...times) : undefined };
}

const notify = () => events.dispatchEvent(new Event("check"));

/** Calls `listener` with the current freshness now, after each refresh and twice a second. */
export function onFreshness(listener, signal) {
  if (signal?.aborted) return;
  events.addEventListener("check", () => listener(freshness()), { signal });
  listener(freshness());
}

/** Calls `listener` now, and whenever the page becomes stale or current. */
export function onStale(listener, signal) {
  let wasStale;
  onFreshness(({ problem }) => {
    if (wasStale !== Boolean(problem)) listener((wasStale = Boolean(problem)));
  }, signal);
}

function track(source, signal) {
  if (!signal?.aborted) sources.add(source);
  signal?.addEventListener("abort", () => sources.delete(source));
  return source;
}

/** Returns a function with which a source that is not polled reports a problem, or `undefined` once it has recovered. */
export function problemReporter(signal) {
  const source = track({ deadline: Infinity }, signal);
  return (problem) => {
    if (source.problem === problem) return;
    source.problem = problem;
    notify();
  };
}

/** Ends the pauses of all polls. */
export const refreshNow = () => events.dispatchEvent(new Event("refresh"));

const pause = (milliseconds) =>
  new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      events.removeEventListener("refresh", end);
      resolve();
    };
    const timer = setTimeout(end, milliseconds);
    events.addEventListener("refresh", end);
  });

/**
 * Runs `body` repeatedly while the page is visible. The page is stale while the last run has failed or the next
 * result is more than `graceMs` late. With `backsOff`, slow requests are repeated less often, to spare large clusters.
 */
export async function poll(seconds, body, { signal, graceMs = 8000, backsOff = true, overdue = words.stale.slow } = {}) {
  const source = track({ deadline: Date.now() + graceMs, overdue }, signal);
  let previousMs = 0;
  while (!signal?.aborted) {
    const start = performance.now();
    let pauseMs = seconds * 1000;
    if (start - pressed < 1000) {
      pauseMs = 100;
    } else if (!document.hidden) {
      try {
        await body();
        // A single slow response says nothing about the size of the cluster.
        const takenMs = performance.now() - start;
        const backoffMs = backsOff ? Math.min(backoffMaxMs, 20 * Math.min(previousMs, takenMs)) : 0;
        previousMs = takenMs;
        source.isBackingOff = backoffMs > pauseMs;
        pauseMs = Math.max(pauseMs, backoffMs);
        Object.assign(source, { problem: undefined, updated: Date.now(), deadline: Date.now() + pauseMs + graceMs });
      } catch (error) {
        source.problem = error.message || overdue;
        pauseMs = Math.min(pauseMs, 3000);
      }
      notify();
    }
    await pause(pauseMs);
  }
}

setInterval(notify, 500);
document.addEventListener("visibilitychange", () => {
  if (document.hidden) return;
  notify();
  refreshNow();
});
