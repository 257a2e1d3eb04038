// Which topics are there, and what are their values now?

import { ask } from "./api.js";
import { field, fill, h, link, query, table } from "./dom.js";
import { count, duration } from "./format.js";
import { account, MQTT, show as showPayload } from "./mqtt.js";
import { loginFields } from "./publish.js";
import { topicPanel } from "./topic.js";
import { words } from "./words.js";

const texts = words.topics;
const [topicsMax, rateMax, shownMax] = [10000, 2000, 200];
/** So many messages may come beyond the rate: a browser that was busy gets those of some seconds at once. */
const burstMax = 3 * rateMax;

export async function show(main, parameters, view) {
  view.title(texts.title);
  const [tree, live] = [h("nav", { class: "tree card", "aria-label": texts.title }), h("div")];
  const form = query(
    (asked) => view.go("topics", asked),
    h("div", { class: "wide" }, field(words.publish.subscribe, h("input", { name: "filter", value: parameters.filter, required: true, placeholder: words.examples.filter }))),
    h("button", {}, texts.listen)
  );
  fill(tree, (await level("", parameters.filter ?? "", view)) ?? h("p", { class: "empty" }, texts.empty));
  fill(main, h("h1", {}, texts.title), h("p", { class: "weak" }, texts.text), form, h("div", { class: "beside" }, tree, live));
  if (parameters.filter) listen(live, parameters, view);
}

/** The topics below one, each of which opens the next level. */
async function level(under, chosen, view, after) {
  const { items, next } = await ask("topics", { under, after, limit: 200 }, view.signal);
  if (items.length === 0) return undefined;
  const entries = items.map(async (item) => {
      const below = h("div");
      const open = async () => {
        const isOpen = below.childElementCount > 0;
        more.textContent = isOpen ? "▸" : "▾";
        more.setAttribute("aria-expanded", !isOpen);
        fill(below, !isOpen && (await level(`${item.topic}/`, chosen, view)));
      };
      const more = h("button", { onclick: open, "aria-expanded": "false", "aria-label": texts.below(item.topic) }, "▸");
      const filter = item.levels ? `${item.topic}/#` : item.topic;
      // What was open stays open.
      if (item.levels && chosen.startsWith(`${item.topic}/`)) await open();
      const name = h("a", { href: link("topics", { filter }), class: filter === chosen && "chosen" }, item.name || '""');
      return h("li", {}, item.levels ? more : " • ", name, below);
    });
  const goOn = async () => {
    const further = [...((await level(under, chosen, view, next))?.children ?? [])];
    last.replaceWith(...further);
    further[0]?.querySelector("a").focus();
  };
  const last = next && h("li", {}, h("button", { onclick: goOn }, texts.moreTopics));
  return h("ul", {}, await Promise.all(entries), last);
}

function listen(element, { filter, topic = filter }, view) {
  const topics = new Map();
  const [state, chosen, list] = [h("div", { role: "status" }), h("div"), h("div")];
  let client, panel;
  let [excess, latest, drawn] = [0, 0, 0];

  function onMessage(message) {
    message.time = Date.now();
    // What is retained comes at once however much it is, and only once.
    if (!message.retain) {
      const now = performance.now();
      [excess, latest] = [Math.max(0, excess - ((now - latest) * rateMax) / 1000) + 1, now];
      if (excess > burstMax) return client && stop(texts.fast);
    }
    if (topics.size < topicsMax || topics.has(message.topic)) topics.set(message.topic, message);
    if (message.topic === topic) panel.add(message);
    if (topics.size === 1 && !list.querySelector("table")) setTimeout(draw);
    drawn = 0;
  }
  function stop(problem, needsLogin) {
    client?.end();
    client = undefined;
    const again = h("button", { "data-key": "listen" }, needsLogin ? words.publish.connect : words.goOn);
    const form = query((login) => start(needsLogin ? login : account), needsLogin && loginFields(), again);
    fill(state, problem && h("p", { class: "note bad" }, problem), form);
  }
  async function start(login) {
    const onEnd = ({ message, needsLogin }) => client === own && stop((needsLogin ? texts.login : texts.ended)(message), needsLogin);
    const own = new MQTT({ onMessage, onEnd });
    client?.end();
    [client, excess] = [own, 0];
    try {
      await own.connect(login);
      await own.subscribe(filter);
      fill(state, h("p", {}, texts.listening(filter), " ", h("button", { "data-key": "listen", onclick: () => stop() }, words.stop)));
    } catch (error) {
      onEnd(error);
    }
  }
  function choose(name) {
    topic = name;
    panel = topicPanel(name, view);
    if (topics.has(name)) panel.add(topics.get(name));
    fill(chosen, panel.element);
    panel.draw();
  }
  // The view is not opened again, as it would forget what has come.
  const onChoice = (name) => (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    history.replaceState(null, "", event.target.href);
    choose(name);
    panel.element.focus();
  };
  function draw() {
    // Ages go on while nothing comes.
    if (Date.now() - drawn < 1000) return;
    drawn = Date.now();
    panel?.draw();
    fill(list, topicTable(topics, filter, onChoice));
  }
  fill(element, state, chosen, list);
  if (!/[#+]/.test(topic)) choose(topic);
  view.signal.addEventListener("abort", () => client?.end());
  start(account);
  view.repeat(0.25, draw);
}

function topicTable(topics, filter, onChoice) {
  const rows = [...topics.keys()].sort().slice(0, shownMax).map((name) => topics.get(name));
  const columns = [
    [words.retained.topic, ({ topic }) => h("a", { href: link("topics", { filter, topic }), onclick: onChoice(topic) }, topic)],
    [words.value, ({ payload }) => showPayload(payload).slice(0, 200)],
    // MQTT does not say how old a retained message is.
    [texts.age, ({ retain, time }) => (retain ? texts.retained : duration((Date.now() - time) / 1000)), "number"],
  ];
  return [
    topics.size > shownMax && h("p", { class: "weak" }, texts.shown(shownMax, count(topics.size), topics.size >= topicsMax)),
    table(texts.title, columns, rows, words.publish.nothing),
  ];
}
