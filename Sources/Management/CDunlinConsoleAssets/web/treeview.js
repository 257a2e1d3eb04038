// The rows of the topic tree. Only those in view exist as elements, and they are updated in place.

import { h } from "./dom.js";
import { count, plural } from "./format.js";
import { preview } from "./payload.js";

const texts = {
  label: "Topics",
  columns: { name: "Topic", value: "Last value", count: "Messages", rate: "Rate" },
  topics: ["topic", "topics"],
  unnamed: "(empty level)",
  retained: "retained",
};
/** Rows rendered beyond each edge. */
const margin = 8;

export function rateText(rate) {
  if (rate < 0.001) return "–";
  return `${rate < 0.095 ? "<0.1" : rate < 9.95 ? rate.toFixed(1) : count(rate)}/s`;
}

/** Leaves unchanged text alone, which avoids layout work and repeated announcements. */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function setAttribute(element, name, value) {
  if (value === undefined) element.removeAttribute(name);
  else if (element.getAttribute(name) !== String(value)) element.setAttribute(name, value);
}

export class TreeView {
  /** The name of the selected topic. */
  selected;
  rows = [];
  matching = 0;
  #tree;
  #version;
  /** The node with the keyboard cursor. The focus stays on the list, because rows come and go. */
  #cursor;
  #rendered = new Map();
  #serial = 0;
  #canvas = h("div", { class: "topics-canvas", role: "none" });

  /** `seconds` returns the listening time, and `onLoad` fetches the children of a node that `hasUnloaded`. */
  constructor(tree, { seconds, onSelect, onLoad }) {
    this.#tree = tree;
    Object.assign(this, { seconds, onSelect, onLoad });
    const events = { onscroll: () => this.draw(), onfocus: () => this.draw(), onkeydown: (event) => this.#onKey(event) };
    this.list = h("div", { class: "topics-list", role: "tree", tabindex: "0", "aria-label": texts.label, ...events }, this.#canvas);
    const headings = Object.entries(texts.columns).map(([kind, text]) => h("span", { class: `topics-${kind}` }, text));
    this.head = h("div", { class: "topics-head", "aria-hidden": "true" }, headings);
  }

  get #height() {
    return parseFloat(getComputedStyle(this.list).getPropertyValue("--row-height")) || 28;
  }

  /** Puts the cursor on a node and scrolls it into view. */
  moveTo(node) {
    if (!node?.parent) return;
    this.#cursor = node;
    this.#layOut();
    const top = this.rows.indexOf(node) * this.#height;
    if (top >= 0) this.list.scrollTop = Math.min(top, Math.max(this.list.scrollTop, top + this.#height - this.list.clientHeight));
    this.draw();
  }

  draw() {
    this.#layOut();
    const [height, seconds, { scrollTop, clientHeight }] = [this.#height, this.seconds(), this.list];
    const top = Math.floor(scrollTop / height);
    const first = Math.max(0, top - margin);
    const visible = this.rows.slice(first, top + Math.ceil(clientHeight / height) + margin);
    if (document.activeElement === this.list) this.#cursor ??= this.rows[top];
    for (const [node, row] of this.#rendered) {
      if (visible.includes(node)) continue;
      row.element.remove();
      this.#rendered.delete(node);
    }
    // Rows never change their relative order, so existing elements stay in place and no click is lost.
    let previous;
    visible.forEach((node, index) => {
      if (!this.#rendered.has(node)) {
        this.#rendered.set(node, this.#makeRow(node));
        this.#canvas.insertBefore(this.#rendered.get(node).element, previous ? previous.nextSibling : this.#canvas.firstChild);
      }
      const row = this.#rendered.get(node);
      row.element.style.top = `${(first + index) * height}px`;
      this.#updateRow(row, node, seconds);
      previous = row.element;
    });
    setAttribute(this.list, "aria-activedescendant", this.#rendered.get(this.#cursor)?.element.id);
  }

  /** Recomputes the rows. The top row keeps its position when topics appear above it. */
  #layOut() {
    if (this.#version === this.#tree.version) return;
    this.#version = this.#tree.version;
    const [height, { scrollTop }] = [this.#height, this.list];
    const before = Math.floor(scrollTop / height);
    const anchor = scrollTop > 0 && this.rows[before];
    Object.assign(this, this.#tree.rows());
    this.#canvas.style.height = `calc(${this.rows.length} * var(--row-height))`;
    const after = this.rows.indexOf(anchor);
    if (after >= 0 && after !== before) this.list.scrollTop = scrollTop + (after - before) * height;
    while (this.#cursor && !this.rows.includes(this.#cursor)) this.#cursor = this.#cursor.parent;
  }

  #makeRow(node) {
    const cell = (kind, ...children) => h("span", { class: `topics-${kind}` }, children);
    const [toggle, value, messages, rate] = ["toggle", "value", "count", "rate"].map((kind) => cell(kind));
    const label = h("span", { class: !node.name && "weak", title: node.topic.slice(0, 500) }, node.name.slice(0, 200) || texts.unnamed);
    const onclick = ({ target }) => this.#activate(node, target === toggle);
    const attributes = { class: "topics-row", role: "treeitem", id: `topic-row-${this.#serial++}`, "aria-level": node.depth };
    const element = h("div", { ...attributes, "data-topic": node.topic, onclick }, cell("name", toggle, label), value, messages, rate);
    element.style.setProperty("--depth", node.depth - 1);
    return { element, value, messages, rate };
  }

  #updateRow(row, node, seconds) {
    const [{ element }, { last }] = [row, node];
    setAttribute(element, "aria-expanded", node.isBranch ? this.#tree.isOpen(node) : undefined);
    setAttribute(element, "aria-selected", node.topic === this.selected);
    element.classList.toggle("has-cursor", node === this.#cursor);
    element.classList.toggle("has-value", last !== undefined);
    element.classList.toggle("is-fresh", last !== undefined && !last.retain && Date.now() - last.time < 600);
    if (row.version !== this.#version) {
      setAttribute(element, "aria-setsize", node.parent.children.size);
      setAttribute(element, "aria-posinset", node.parent.sorted.indexOf(node) + 1);
    }
    if (!last) setText(row.value, node.topics > 0 ? plural(node.topics, texts.topics) : "");
    else if (last !== row.last) setText(row.value, preview(node.topic, last.payload, last.size));
    setText(row.messages, node.messages > 0 ? count(node.messages) : "");
    setText(row.rate, last?.retain && node.weight === 0 ? texts.retained : rateText(node.rate(seconds)));
    [row.last, row.version] = [last, this.#version];
  }

  #setOpen(node, isOpen) {
    this.#tree.reveal(node);
    this.#tree.setOpen(node, isOpen);
    if (isOpen && node.hasUnloaded) this.onLoad(node);
  }

  #activate(node, togglesOnly) {
    this.#cursor = node;
    if (node.isBranch && (togglesOnly || !node.last || node.topic === this.selected)) this.#setOpen(node, !this.#tree.isOpen(node));
    else {
      this.#tree.reveal(node);
      this.onSelect(node.topic);
    }
    this.draw();
  }

  #onKey(event) {
    const node = this.#cursor;
    if (!node || event.ctrlKey || event.metaKey || event.altKey) return;
    const page = Math.floor(this.list.clientHeight / this.#height) - 1;
    const steps = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page, Home: -Infinity, End: Infinity };
    const step = (by) => (this.#cursor = this.rows[Math.max(0, Math.min(this.rows.length - 1, this.rows.indexOf(node) + by))]);
    const isOpen = node.isBranch && this.#tree.isOpen(node);
    if (event.key in steps) step(steps[event.key]);
    else if (event.key === "ArrowRight") {
      if (isOpen) step(1);
      else if (node.isBranch) this.#setOpen(node, true);
    } else if (event.key === "ArrowLeft") {
      if (isOpen) this.#setOpen(node, false);
      else if (node.depth > 1) this.#cursor = node.parent;
    } else if (event.key === "Enter" || event.key === " ") this.#activate(node, false);
    else return;
    event.preventDefault();
    event.stopPropagation();
    this.moveTo(this.#cursor);
  }
}
