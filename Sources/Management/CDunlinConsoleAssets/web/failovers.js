// The failovers that are in progress or were completed recently.

import { h } from "./dom.js";
import { duration, plural } from "./format.js";
import { icon } from "./ui.js";
import { words } from "./words.js";

const texts = {
  sessions: ["session", "sessions"],
  running: "Failover in progress.",
  remaining: (host, sessions, owner) => `${host} is taking over ${sessions} from ${owner}. The totals and lists include each session once it has moved.`,
  succeeded: "Failover succeeded.",
  finished: "Failover finished.",
  recovered: (host, sessions, owner) => `${host} recovered ${sessions} from ${owner}`,
  noSessions: (owner) => `${owner} had no persistent sessions. Its replica was closed`,
  when: (time, age) => ` at ${time} (${age} ago).`,
  stale: " The replica may have lacked the latest changes.",
};

const shownMax = 3;
const ageMaxSeconds = 86_400;
const timeOfDay = new Intl.DateTimeFormat(words.language, { timeStyle: "short" });

const note = (tone, symbol, title, ...text) => h("p", { class: `failover ${tone}` }, icon(symbol), h("span", {}, h("strong", {}, title), " ", text));

const runningNote = ({ host, owner, sessions }) =>
  note("warn", "info", texts.running, texts.remaining(host, plural(sessions, texts.sessions), words.nodeName(owner)));

function completedNote({ host, owner, sessions, may_be_stale: mayBeStale, age_seconds: age }) {
  const what = sessions > 0 ? texts.recovered(host, plural(sessions, texts.sessions), owner) : texts.noSessions(owner);
  const when = texts.when(timeOfDay.format(Date.now() - 1000 * age), duration(age));
  return mayBeStale ? note("warn", "info", texts.finished, what, when, texts.stale) : note("good", "check", texts.succeeded, what, when);
}

/** One note for each failover in progress, and for the latest completed ones. `rows` come from `nodeRows`. */
export function failoverNotes(rows) {
  const collect = (field) => rows.flatMap(({ name, status }) => (status?.replicas?.[field] ?? []).map((item) => ({ ...item, host: name })));
  // The empty replica of a drained node is promoted too, which is not worth a note.
  const matters = ({ owner, sessions }) => sessions > 0 || rows.some(({ name, membership }) => name === owner && membership === "dead");
  const completed = collect("failovers").filter((item) => item.age_seconds < ageMaxSeconds && matters(item));
  completed.sort((one, other) => one.age_seconds - other.age_seconds);
  return [collect("stand_ins").filter(({ sessions }) => sessions > 0).map(runningNote), completed.slice(0, shownMax).map(completedNote)];
}
