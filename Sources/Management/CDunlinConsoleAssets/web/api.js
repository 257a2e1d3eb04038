// Questions to the node that serves this page. It answers for the whole cluster.

import { withDunlinCommands } from "./format.js";
import { problemReporter } from "./freshness.js";
import { words } from "./words.js";

const root = new URL("api/v1/", document.baseURI.split("#")[0]);
const tokenKey = "dunlin-token";
const readTimeoutMs = 30_000;

/** Why a question has no answer. */
export class Problem extends Error {
  constructor(status, text) {
    super(text);
    this.status = status;
  }
}

export const token = () => localStorage.getItem(tokenKey);
export const hasLogin = () => token() !== null;

function address(path, parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value !== undefined && value !== null && value !== "");
  return new URL(`${path}${given.length ? `?${new URLSearchParams(given)}` : ""}`, root);
}

/** Opens the login dialog for an action that needs a login. The page stays live, whether or not the user logs in. */
export const offerLogin = (reason) => dispatchEvent(new CustomEvent("login-offered", { detail: reason }));

async function send(path, options = {}) {
  const { method = "GET", parameters = {}, headers = {}, body, signal } = options;
  const token = localStorage.getItem(tokenKey);
  let response;
  try {
    response = await fetch(address(path, parameters), {
      method,
      signal,
      body: body && JSON.stringify(body),
      // Browsers report each status of 400 or more as an error, also one that only says that a client has gone.
      headers: { ...headers, "Dunlin-Status": "header", ...(token && { Authorization: `Bearer ${token}` }) },
    });
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Problem(0, words.noAnswer);
  }
  const status = Number(response.headers.get("Dunlin-Status") ?? response.status);
  if (status < 300) return response;
  const problem = await response.json().catch(() => ({}));
  const text = problem.detail ?? `HTTP ${status} ${response.statusText}`;
  if (status !== 401) throw new Problem(status, text);
  const reason = withDunlinCommands(text);
  // The login has ended, or the node was restarted. A newer login must not be discarded with it.
  if (token && token === localStorage.getItem(tokenKey)) {
    localStorage.removeItem(tokenKey);
    dispatchEvent(new Event("login-ended"));
  }
  // Only a read that is refused without a token shows that the page cannot be refreshed.
  if (method !== "GET") offerLogin(reason);
  else if (token) return send(path, options);
  else dispatchEvent(new Event("login-needed"));
  throw new Problem(status, reason);
}

/** Reads a resource. Retries while the node is busy, and times out so that a dead connection cannot stop a poll. */
export async function ask(path, parameters, signal) {
  const request = new AbortController();
  const abort = () => request.abort();
  const timer = setTimeout(abort, readTimeoutMs);
  signal?.addEventListener("abort", abort);
  if (signal?.aborted) abort();
  try {
    for (let attempt = 1; ; attempt++) {
      try {
        return await (await send(path, { parameters, signal: request.signal })).json();
      } catch (error) {
        if (error.status !== 429 || attempt === 5) throw error instanceof Problem || signal?.aborted ? error : new Problem(0, words.noAnswer);
      }
      await new Promise((done) => setTimeout(done, 1000));
    }
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
}

export const download = async (path, parameters) => (await send(path, { parameters })).blob();
export const act = async (method, path, parameters, body) => (await send(path, { method, parameters, body })).json();

export async function logIn(credentials) {
  localStorage.removeItem(tokenKey);
  const answer = await (await send("session", { method: "POST", body: credentials })).json();
  localStorage.setItem(tokenKey, answer.token);
}

export async function logOut() {
  await act("DELETE", "session").catch(() => {});
  localStorage.removeItem(tokenKey);
}

/** Listens to what happens, until the signal says so. A hidden page hears nothing, and goes on where it was. */
export async function listen(path, parameters, signal, onItem) {
  let last;
  const report = problemReporter(signal);
  while (!signal.aborted) {
    if (document.hidden) {
      await new Promise((done) => document.addEventListener("visibilitychange", done, { once: true, signal }));
      continue;
    }
    const turn = new AbortController();
    const stop = () => turn.abort();
    const onHidden = () => document.hidden && stop();
    signal.addEventListener("abort", stop);
    document.addEventListener("visibilitychange", onHidden);
    try {
      const headers = { Accept: "text/event-stream", ...(last && { "Last-Event-ID": last }) };
      const response = await send(path, { parameters, headers, signal: turn.signal });
      report(undefined);
      // Safari cannot iterate over a ReadableStream.
      const [reader, decoder] = [response.body.getReader(), new TextDecoder()];
      let text = "";
      for (let part = await reader.read(); !part.done; part = await reader.read()) {
        text += decoder.decode(part.value, { stream: true });
        const events = text.split("\n\n");
        text = events.pop();
        for (const event of events) last = tell(event, onItem) ?? last;
      }
    } catch (error) {
      // A proxy responds with 502 or 504 while the node restarts.
      const isFinal = error instanceof Problem && error.status >= 400 && ![502, 504].includes(error.status);
      report(isFinal || turn.signal.aborted ? undefined : words.stale.stream);
      if (isFinal) throw error;
    } finally {
      stop();
      signal.removeEventListener("abort", stop);
      document.removeEventListener("visibilitychange", onHidden);
    }
    if (!signal.aborted) await new Promise((done) => setTimeout(done, 1000));
  }
}

/** Returns the number from which to go on. */
function tell(event, onItem) {
  const fields = {};
  for (const line of event.split("\n")) {
    const colon = line.indexOf(":");
    if (colon > 0) fields[line.slice(0, colon)] = line.slice(colon + 1).trimStart();
  }
  if (fields.data) onItem(JSON.parse(fields.data), fields.event);
  return fields.id;
}
