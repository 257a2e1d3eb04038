// The Topics view: a live tree of all traffic beside the details of one topic.

import { ask } from "./api.js";
import { check, fill, h, link, query } from "./dom.js";
import { Feed, rateMax } from "./feed.js";
import { count, plural } from "./format.js";
import { loginFields } from "./publish.js";
import { noteBirth } from "./sparkplug.js";
import { topicPanel } from "./topic.js";
import { hasWildcard, TopicTree } from "./tree.js";
import { rateText, setText, TreeView } from "./treeview.js";
import { badge, emptyState, pageHeader } from "./ui.js";

const texts = {
  title: "Topics",
  description: "Retained messages, and all traffic since you opened this view.",
  filter: "Subscribe to",
  subscribe: "Subscribe",
  system: "Include $SYS",
  search: "Filter topics",
  searchHint: "Filter: text or plant/+/temp",
  expand: "Expand all",
  collapse: "Collapse all",
  pause: "Pause",
  resume: "Resume",
  connect: "Connect",
  topics: ["topic", "topics"],
  messages: ["message", "messages"],
  matching: (number, total) => `${count(number)} of ${total}`,
  subscribed: (filter) => `Subscribed to ${filter}`,
  refused: (filter, problem) => `Cannot subscribe to ${filter}: ${problem}.`,
  lost: (problem) => `Live updates have stopped: ${problem}. Reconnecting…`,
  login: (filter, problem) =>
    `The broker refused access to ${filter}: ${problem}. Enter an MQTT user that may read these topics, or subscribe to others. ` +
    "The password is not stored.",
  failed: (filter, problem) => `Not subscribed to ${filter}: ${problem}.`,
  viewer: "Live values need the operate permission. The tree lists only the names of retained topics.",
  shared: "A shared subscription would take messages away from its group. Enter the filter without $share and the group name.",
  sampling:
    `Traffic exceeds ${count(rateMax)} messages or ${rateMax / 1000} MB per second, so this view samples it. Rates are estimates, ` +
    "and counts and values miss some messages. Subscribe to fewer topics to see them all.",
  selectedComplete: "The selected topic is not sampled.",
  selectedSampled: "The selected topic is sampled too.",
  sampled: "Traffic was sampled earlier, so counts and values may have missed messages.",
  interrupted: "Live updates were interrupted, so counts and values may have missed messages.",
  full: "The tree is full, and new topics are left out. Subscribe to fewer topics to see them.",
  noTopics: ["No messages yet", "Topics appear as soon as a client publishes a message that you may read."],
  noNames: ["No topics to show", "Without a subscription, only retained topics are listed."],
  noMatch: ["No matching topics", "Enter part of a topic name, or a filter with + or #."],
  noSelection: ["Select a topic", "See its payload, history and changes, and plot its values."],
};
const badges = {
  connecting: ["Connecting"],
  live: ["Live", "good"],
  sampling: ["Sampling", "warn"],
  paused: ["Paused", "info"],
  stale: ["Stale", "warn"],
  retrying: ["Reconnecting", "bad"],
  login: ["Login needed", "warn"],
  failed: ["Disconnected", "bad"],
  viewer: ["Names only"],
  shared: ["Not subscribed", "warn"],
};

export async function show(main, parameters, view) {
  view.title(texts.title);
  const { right } = await ask("session", {}, view.signal);
  new TopicsPage(parameters, view).open(main, right === "operate");
}

/** An element that is rebuilt only when the arguments of `update` change. */
function slot(element, build) {
  let shown;
  const update = (...values) => {
    const key = JSON.stringify(values);
    if (key !== shown) fill(element, build(...values));
    shown = key;
  };
  return { element, update };
}

class TopicsPage {
  tree = new TopicTree();
  panel;
  /** Why the view does not subscribe at all: viewer or shared. */
  restriction;
  isStale = false;
  wasInterrupted = false;
  /** Whether the selected topic's retained message was cut to save memory, and has been requested again. */
  awaitsWhole = false;
  #addressTimer;
  #drawTimer;

  details = h("div", { class: "topics-details" }, h("div", { class: "card topics-hint" }, emptyState(...texts.noSelection, { icon: "topics" })));
  totals = h("span");
  pause = h("button", { onclick: () => this.togglePause() });
  problem = slot(h("div", { class: "topics-problem" }), (state, problem) => this.problemNote(state, problem));
  notes = slot(h("div", { class: "topics-notes", role: "status" }), (...notes) => notes.map((note) => note && h("p", {}, note)));
  empty = slot(h("div", { class: "topics-empty" }), (text) => text && emptyState(...text));
  status = slot(h("span", { class: "topics-status", role: "status" }), (state) => [
    badge(...badges[state]),
    ["live", "sampling", "stale"].includes(state) && h("span", {}, texts.subscribed(this.filter)),
  ]);

  constructor(parameters, view) {
    [this.parameters, this.view, this.filter] = [parameters, view, parameters.filter || "#"];
    this.feed = new Feed(parameters.system ? [this.filter, "$SYS/#"] : [this.filter], {
      onMessage: (message, seconds) => this.receive(message, seconds),
      onChange: () => this.onFeedChange(),
      onRefused: (filter, error) => view.say(texts.refused(filter, error.message)),
    });
    this.rows = new TreeView(this.tree, {
      seconds: () => this.feed.seconds,
      onLoad: (node) => this.loadNames(node),
      onSelect: (topic) => {
        this.select(topic);
        this.remember({ topic });
        // On narrow screens the details are below the tree.
        if (this.details.offsetTop > this.card.offsetTop) this.details.querySelector("h2")?.scrollIntoView({ block: "center" });
      },
    });
  }

  open(main, maySubscribe) {
    const { view, filter, parameters, rows } = this;
    const body = h("div", { class: "topics-body" }, rows.list, this.empty.element);
    const foot = h("div", { class: "topics-foot" }, this.status.element, this.totals);
    this.card = h("section", { class: "card topics-tree" }, this.toolbar(), rows.head, body, this.notes.element, foot);
    const header = pageHeader(texts.title, { description: texts.description, actions: maySubscribe && this.subscribeForm() });
    fill(main, header, this.problem.element, h("div", { class: "topics-layout" }, this.card, maySubscribe && this.details));
    this.restriction = !maySubscribe ? "viewer" : filter.startsWith("$share/") ? "shared" : undefined;
    this.tree.search(parameters.search);
    const topic = parameters.topic || filter;
    if (!hasWildcard(topic) && !topic.startsWith("$share/")) this.select(topic);
    view.signal.addEventListener("abort", () => {
      this.feed.stop();
      clearTimeout(this.#addressTimer);
    });
    if (this.restriction) this.loadNames(this.tree.root);
    else this.feed.start();
    view.onStale((isStale) => {
      this.isStale = isStale;
      this.draw();
    });
    view.repeat(0.25, () => this.draw());
  }

  subscribeForm() {
    const input = h("input", { name: "filter", class: "mono", value: this.filter, placeholder: "#", autocapitalize: "off", spellcheck: "false" });
    const system = check(texts.system, "system", Boolean(this.parameters.system));
    const go = (entries) => this.view.go("topics", entries);
    const form = query(go, h("label", { class: "topics-filter" }, texts.filter, input), h("button", {}, texts.subscribe), system);
    system.addEventListener("change", () => form.requestSubmit());
    form.classList.add("topics-subscribe");
    return form;
  }

  toolbar() {
    const oninput = ({ target }) => {
      this.remember({ search: target.value.trim() });
      this.tree.search(this.parameters.search);
      this.rows.list.scrollTop = 0;
      this.draw();
    };
    const onkeydown = (event) => {
      if (event.key !== "ArrowDown" && event.key !== "Enter") return;
      event.preventDefault();
      this.rows.list.focus();
    };
    const setAllOpen = (isOpen) => () => {
      this.tree.setAllOpen(isOpen);
      this.draw();
    };
    const search = { type: "search", name: "search", value: this.parameters.search, placeholder: texts.searchHint, autocomplete: "off" };
    return h(
      "div",
      { class: "topics-toolbar" },
      h("input", { ...search, "aria-label": texts.search, oninput, onkeydown }),
      h("button", { onclick: setAllOpen(true) }, texts.expand),
      h("button", { onclick: setAllOpen(false) }, texts.collapse),
      this.pause
    );
  }

  problemNote(state, problem) {
    if (this.restriction) return h("p", { class: "note info" }, texts[this.restriction]);
    if (state !== "login" && state !== "failed") return undefined;
    const needsLogin = state === "login";
    const connect = (login) => this.feed.start(needsLogin ? login : undefined);
    const form = query(connect, needsLogin && loginFields(), h("button", { class: "main" }, texts.connect));
    return h("div", { class: "card" }, h("p", { role: "alert" }, texts[state](this.filter, problem)), form);
  }

  /** Updates the address without reopening the view. The delay keeps typing below Safari's limit on `replaceState`. */
  remember(changes) {
    Object.assign(this.parameters, changes);
    clearTimeout(this.#addressTimer);
    const { hash } = location;
    const replace = () => location.hash === hash && history.replaceState(null, "", link("topics", this.parameters));
    if (changes.topic) replace();
    else this.#addressTimer = setTimeout(replace, 400);
  }

  togglePause() {
    this.feed.setPaused(!this.feed.isPaused);
    this.draw();
  }

  onFeedChange() {
    const { state, problem } = this.feed;
    this.view.setStale(state === "retrying" ? texts.lost(problem) : undefined);
    if (state === "login" && !this.tree.root.children) this.loadNames(this.tree.root);
    if (state === "live") this.dropNames();
    this.draw();
  }

  /** Removes what `loadNames` has listed, because the subscription may cover other topics. */
  dropNames() {
    if (this.tree.root.messages === 0) this.tree.clear();
  }

  /** Lists one level of retained topics through the HTTP API, for users who cannot subscribe. */
  async loadNames(parent) {
    const under = parent.parent ? `${parent.topic}/` : "";
    try {
      let after;
      do {
        const { items, next } = await ask("topics", { under, after, limit: 1000 }, this.view.signal);
        if (this.feed.state === "live") return;
        for (const { topic, levels } of items) {
          const node = this.tree.insert(topic);
          if (node) node.hasUnloaded = Boolean(levels) && !node.children;
        }
        after = next;
        this.draw();
      } while (after && !this.tree.isFull);
    } catch (error) {
      if (!this.view.signal.aborted) this.view.say(error.message);
    }
  }

  receive(message, seconds) {
    const { topic, payload } = message;
    const [isSelected, isFirst] = [topic === this.rows.selected, this.tree.root.messages === 0];
    const isAwaited = isSelected && !this.tree.find(topic)?.last;
    this.dropNames();
    noteBirth(topic, payload);
    const isNew = this.tree.add(message, seconds, isSelected);
    if (isSelected) {
      if (isNew) this.panel.add(message);
      else if (this.awaitsWhole) this.showPanel(topic, [message]);
      this.awaitsWhole = false;
    }
    if (!isNew || !(isFirst || isAwaited)) return;
    // Opens the branches that the address names.
    const named = isAwaited ? Infinity : this.filter.split("/").findIndex(hasWildcard);
    let node = this.tree.find(topic);
    while (node.depth > named + 1) node = node.parent;
    this.tree.reveal(node);
    clearTimeout(this.#drawTimer);
    this.#drawTimer = setTimeout(() => {
      this.draw();
      if (isAwaited) this.rows.moveTo(node);
    });
  }

  select(topic) {
    if (this.restriction || topic === this.rows.selected) return;
    const { recent = [], last } = this.tree.find(topic) ?? {};
    this.rows.selected = topic;
    this.awaitsWhole = last?.size !== undefined && last.retain;
    this.feed.select(topic, !last || this.awaitsWhole);
    this.showPanel(topic, recent);
  }

  showPanel(topic, messages) {
    this.panel = topicPanel(topic, this.view);
    for (const message of messages) this.panel.add(message);
    fill(this.details, this.panel.element);
    this.panel.draw();
  }

  get state() {
    const { state, isPaused, isSampling, isUnresponsive } = this.feed;
    if (state !== "live") return this.restriction ?? state;
    return isPaused ? "paused" : this.isStale || isUnresponsive ? "stale" : isSampling ? "sampling" : "live";
  }

  draw() {
    const { feed, tree, rows, state } = this;
    const [isSearching, hasTopics] = [Boolean(this.parameters.search), tree.root.children !== undefined];
    rows.draw();
    this.panel?.draw();
    this.status.update(state);
    this.problem.update(feed.state, feed.problem);
    const selected = !rows.selected ? "" : feed.isSamplingSelected ? texts.selectedSampled : texts.selectedComplete;
    this.wasInterrupted ||= feed.isPaused || (feed.state !== "live" && tree.root.messages > 0);
    const earlier = feed.hasSampled ? texts.sampled : this.wasInterrupted && texts.interrupted;
    this.notes.update(feed.isSampling ? `${texts.sampling} ${selected}` : earlier, tree.isFull && texts.full);
    const reason = hasTopics ? texts.noMatch : feed.state === "live" ? texts.noTopics : texts.noNames;
    this.empty.update(rows.rows.length === 0 && state !== "connecting" && reason);
    this.pause.disabled = feed.state !== "live";
    setText(this.pause, feed.isPaused ? texts.resume : texts.pause);
    const topics = plural(tree.root.topics, texts.topics);
    const totals = [isSearching ? texts.matching(rows.matching, topics) : topics, plural(tree.root.messages, texts.messages)];
    if (tree.root.weight > 0) totals.push(rateText(tree.root.rate(feed.seconds)));
    setText(this.totals, tree.root.messages > 0 ? totals.join(" · ") : "");
  }
}
