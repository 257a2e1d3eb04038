// The panel for one topic: its latest message, its history and plots of its fields.

import { act, ask } from "./api.js";
import { fill, h, link, save, table } from "./dom.js";
import { bytes, count, plural } from "./format.js";
import { hex, textOf } from "./mqtt.js";
import { decode, preview } from "./payload.js";
import { details, differenceView, hexDump, hint, isTruncated, truncationHint, valueView } from "./payload-views.js";
import { describeProperties, publishAgain } from "./publish.js";
import { topicPlots } from "./topic-plots.js";
import { badge, copyButton, emptyState, icon, tabs } from "./ui.js";
import { words } from "./words.js";

const [historyMax, historyBytesMax, firstRows] = [600, 4 << 20, 25];
const texts = {
  formats: { json: "JSON", text: "Text", binary: "Binary", sparkplug: "Sparkplug B", empty: "Empty" },
  tabs: { value: "Value", difference: "Difference", history: "History", hex: "Hex" },
  message: "Message",
  waiting: ["No message yet", "The next message on this topic appears here."],
  retained: "Retained",
  received: (time) => `Received ${time}`,
  hold: "Hold",
  follow: "Show latest",
  held: (newer) => (newer > 0 ? `Held, ${count(newer)} newer` : "Held"),
  noPrevious: "There is no earlier message to compare with.",
  compared: (message) => `Compared with the ${message.retain ? "retained message" : `message received at ${timeOf(message)}`}.`,
  kept: (number) => `${plural(number, ["message", "messages"])}, newest first.`,
  more: "Show more",
  open: "Open",
  compare: "Compare",
  copyTopic: "Copy topic",
  copy: "Copy payload",
  download: "Download",
  again: "Republish",
  subscribers: "Subscribers",
  remove: "Delete retained message",
  sure: (topic) => `Delete the retained message on ${topic} from all nodes?`,
  deleted: "Retained message deleted.",
  notRetained: "This topic has no retained message.",
};
const timeFormat = new Intl.DateTimeFormat(words.language, { hour: "numeric", minute: "2-digit", second: "2-digit", fractionalSecondDigits: 3 });

/** MQTT does not say when a retained message was published. */
const timeOf = ({ retain, time }) => (retain ? texts.retained : timeFormat.format(time));

const sizeOf = ({ payload, properties = {} }) => Object.values(properties).flat(2).reduce((sum, part) => sum + (part.length ?? 0) + 100, payload.length);

const button = (text, onclick, more) => h("button", { class: "small", onclick, ...more }, text);

async function removeRetained(topic) {
  const { items } = await ask("retained", { filter: topic, limit: 1 });
  if (items.length === 0) return texts.notRetained;
  if (!confirm(texts.sure(topic))) return "";
  await act("DELETE", "message", { topic });
  return texts.deleted;
}

class TopicPanel {
  #history = [];
  #historyBytes = 0;
  #received = 0;
  #drawn = 0;
  #nextDraw = 0;
  #tab = "value";
  #rows = firstRows;
  /** The history and the message on screen. They do not advance while the panel is held. */
  #listed = [];
  #shown;
  #isHeld = false;
  /** The message to compare with, if not the previous one. */
  #baseline;
  #plots;
  #summary = h("div", { class: "topic-summary" });
  #heldBadge = h("span");
  #hold = button([icon("pause"), texts.hold], () => this.#setHeld(!this.#isHeld));
  #tabs = h("div", { class: "topic-tabs" });
  #content = h("div", { class: "topic-content", role: "tabpanel", tabindex: "0" });
  #waiting = emptyState(...texts.waiting, { icon: "topics" });
  #body;
  #payloadActions;

  constructor(topic, view) {
    this.#plots = topicPlots(topic);
    const copied = () => (decode(this.#shown).text !== undefined && textOf(this.#shown.payload)) || hex(this.#shown.payload);
    const remove = () => removeRetained(topic).then(view.say, (error) => view.say(error.message));
    this.#payloadActions = [
      button(texts.again, () => publishAgain(this.#shown, view)),
      button(texts.download, () => save(topic.replaceAll("/", "-"), this.#shown.payload, "application/octet-stream")),
      copyButton(copied, texts.copy),
    ];
    const actions = [this.#hold, this.#payloadActions, this.#heldBadge];
    this.#body = h("div", { hidden: true }, this.#summary, h("div", { class: "topic-actions" }, actions), this.#tabs, this.#content, this.#plots.element);
    const footer = [h("a", { href: link("subscriptions", { topic }) }, texts.subscribers), button(texts.remove, remove, { class: "small danger" })];
    this.element = h(
      "section",
      { class: "card topic-panel", tabindex: "-1" },
      h("div", { class: "topic-title" }, h("h2", {}, topic), copyButton(() => topic, texts.copyTopic)),
      [this.#waiting, this.#body, h("div", { class: "topic-footer" }, footer)]
    );
    this.#drawTabs();
  }

  add = (message) => {
    this.#history.push({ ...message, properties: message.properties ?? {}, number: ++this.#received });
    this.#historyBytes += sizeOf(message);
    while (this.#history.length > historyMax || (this.#historyBytes > historyBytesMax && this.#history.length > 2)) {
      this.#historyBytes -= sizeOf(this.#history.shift());
    }
  };

  draw = () => {
    // Replacing a button while it is pressed would lose the click.
    if (this.#drawn === this.#received || performance.now() < this.#nextDraw || this.#content.matches(":active")) return;
    const selection = getSelection();
    if (!this.#isHeld && !selection.isCollapsed && this.#content.contains(selection.anchorNode)) this.#setHeld(true);
    const start = performance.now();
    this.#advance();
    // Large payloads are drawn less often, so that the rest of the page stays responsive.
    this.#nextDraw = start + Math.min(2000, 5 * (performance.now() - start));
  };

  #advance() {
    this.#drawn = this.#received;
    fill(this.#heldBadge, this.#isHeld && badge(texts.held(this.#received - this.#shown.number), "warn"));
    if (this.#isHeld) return;
    [this.#listed, this.#shown] = [[...this.#history], this.#history.at(-1)];
    this.#waiting.remove();
    this.#body.hidden = false;
    this.#drawMessage();
    this.#plots.draw(this.#listed);
  }

  #setHeld(isHeld) {
    this.#isHeld = isHeld;
    fill(this.#hold, icon(isHeld ? "play" : "pause"), isHeld ? texts.follow : texts.hold);
    this.#advance();
  }

  #drawTabs() {
    fill(this.#tabs, tabs(texts.message, Object.entries(texts.tabs), this.#tab, (tab) => this.#showTab(tab)));
  }

  #showTab(tab, baseline) {
    [this.#tab, this.#baseline] = [tab, baseline];
    this.#drawMessage();
    this.#content.scrollTop = 0;
  }

  #drawMessage() {
    const [message, decoded] = [this.#shown, decode(this.#shown)];
    const previous = this.#listed[this.#listed.indexOf(message) - 1];
    const baseline = this.#baseline ?? previous;
    const width = (this.element.clientWidth || innerWidth) < 580 ? 8 : 16;
    const inOrder = () => [baseline, message].sort((one, other) => one.number - other.number);
    const views = {
      value: () => [valueView(message, decoded, previous, width), details(describeProperties(message.properties))],
      difference: () => (baseline ? [hint(texts.compared(baseline)), differenceView(...inOrder(), width)] : hint(texts.noPrevious)),
      history: () => this.#historyView(),
      hex: () => [truncationHint(message), hexDump(message.payload, width)],
    };
    const arrival = message.retain ? badge(texts.retained) : h("span", {}, texts.received(timeOf(message)));
    fill(this.#summary, badge(texts.formats[decoded.format]), h("span", {}, bytes(message.size ?? message.payload.length)), arrival);
    for (const action of this.#payloadActions) action.disabled = isTruncated(message);
    this.#content.setAttribute("aria-label", texts.tabs[this.#tab]);
    fill(this.#content, views[this.#tab]());
    this.#content.tabIndex = 0;
  }

  #historyView() {
    const open = (message) => {
      this.#shown = message;
      this.#setHeld(true);
      this.#showTab("value");
      this.#drawTabs();
    };
    const compare = (message) => {
      this.#showTab("difference", message);
      this.#drawTabs();
    };
    const more = () => {
      this.#rows *= 5;
      this.#drawMessage();
    };
    const action = (text, body, message) => button(text, () => body(message), { class: "small quiet", "data-key": `${text} ${message.number}` });
    const columns = [
      [words.time, timeOf, "short"],
      [words.value, (message) => h("span", { class: "mono payload-line" }, (message.preview ??= preview(message.topic, message.payload, message.size))), "payload-cell"],
      ["", (message) => h("div", {}, message !== this.#shown && action(texts.compare, compare, message), action(texts.open, open, message)), "number"],
    ];
    return [
      hint(texts.kept(this.#listed.length)),
      table(texts.tabs.history, columns, this.#listed.slice(-this.#rows).reverse()),
      this.#listed.length > this.#rows && h("p", {}, button(texts.more, more)),
    ];
  }
}

/** `add` takes each message of the topic, and `draw` shows them in `element`. */
export const topicPanel = (topic, view) => new TopicPanel(topic, view);
