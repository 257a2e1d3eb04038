// The topic tree's data: recent messages, counts and rates in bounded memory. It has no DOM and reads no clock.

const defaults = {
  /** Topics and branches together. */
  nodes: 50_000,
  /** Characters in the full names of all nodes. */
  characters: 8_000_000,
  /** Deeper levels are joined into one. */
  depth: 24,
  /** Messages per topic, and the bytes above which a topic keeps only two. */
  recent: 5,
  recentBytes: 65_536,
  /** Above this total, a topic that receives a message keeps only its first `cutBytes`. */
  bytes: 48_000_000,
  cutBytes: 256,
};
/** The approximate memory used by an object that holds a byte array. */
const overhead = 250;
/** The time constant of the rates' moving average, in seconds. */
const smoothing = 10;

export const hasWildcard = (filter) => /[#+]/.test(filter);

/** Returns a predicate for topics. Text with a wildcard level is an MQTT filter; other text is a list of words to find. */
export function matcher(text) {
  const pattern = text.split("/");
  if (pattern.includes("+") || pattern.at(-1) === "#") {
    const isOpenEnded = pattern.at(-1) === "#";
    if (isOpenEnded) pattern.pop();
    return (topic) => {
      const levels = topic.split("/", pattern.length + 1);
      const fits = isOpenEnded ? levels.length >= pattern.length : levels.length === pattern.length;
      return fits && pattern.every((level, index) => level === "+" || level === levels[index]);
    };
  }
  const terms = text.toLowerCase().split(/\s+/);
  return (topic) => terms.every((term) => topic.toLowerCase().includes(term));
}

function memoryOf({ topic, payload, properties }) {
  let sum = overhead + topic.length + payload.length;
  for (const name in properties) for (const part of [properties[name]].flat(2)) sum += overhead + (part.length ?? 0);
  return sum;
}

/** FNV-1a. */
const hashOf = (bytes) => bytes.reduce((hash, byte) => Math.imul(hash ^ byte, 16777619), 0x811c9dc5 | 0);

class TopicNode {
  /** By name; undefined for a leaf. */
  children;
  #ordered;
  #isSorted = true;
  /** Oldest first. */
  recent = [];
  bytes = 0;
  retainedHash;
  /** These three include all descendants. `weight` is the message count, decayed until the time `weighed`. */
  topics = 0;
  messages = 0;
  weight = 0;
  weighed = 0;
  /** The user's choice; undefined until there is one. */
  isOpen;
  /** Whether the HTTP API lists children that have not been loaded. */
  hasUnloaded = false;

  constructor(parent, name) {
    this.parent = parent;
    this.name = name;
    this.depth = parent ? parent.depth + 1 : 0;
    this.topic = this.depth > 1 ? `${parent.topic}/${name}` : name;
    // Sorts line2 before line10, much faster than Intl.Collator.
    this.key = name.slice(0, 64).toLowerCase().replace(/\d+/g, (digits) => String.fromCharCode(48, digits.length) + digits);
  }

  get last() {
    return this.recent.at(-1);
  }

  get isBranch() {
    return this.children !== undefined || this.hasUnloaded;
  }

  get sorted() {
    if (!this.#isSorted) this.#ordered.sort((a, b) => ((a.key === b.key ? a.name < b.name : a.key < b.key) ? -1 : 1));
    this.#isSorted = true;
    return this.#ordered ?? [];
  }

  append(name) {
    const child = new TopicNode(this, name);
    (this.children ??= new Map()).set(name, child);
    (this.#ordered ??= []).push(child);
    this.#isSorted = this.hasUnloaded = false;
    return child;
  }

  weightAt(seconds) {
    return this.weight * Math.exp((this.weighed - seconds) / smoothing);
  }

  /** Messages per second after `seconds` of listening. The divisor corrects for the average starting at zero. */
  rate(seconds) {
    return this.weightAt(seconds) / (smoothing * (1 - Math.exp(-Math.max(1, seconds) / smoothing)));
  }
}

export class TopicTree {
  root = new TopicNode(undefined, "");
  bytes = 0;
  /** Whether a topic was left out. */
  isFull = false;
  /** Changes whenever `rows` may return something else. */
  version = 0;
  #nodes = new Map();
  #characters = 0;
  #limits;
  #matches;
  /** A search opens all branches except these, and leaves the user's own choices untouched. */
  #closedInSearch = new Set();
  #opensAll;

  constructor(limits) {
    this.#limits = { ...defaults, ...limits };
  }

  clear() {
    [this.root, this.bytes, this.isFull, this.#characters] = [new TopicNode(undefined, ""), 0, false, 0];
    this.#nodes.clear();
    this.version++;
  }

  find(topic) {
    return this.#nodes.get(topic);
  }

  /** Finds or creates a node. Returns undefined if there is no room, unless `force` is set. */
  insert(topic, force = false) {
    const known = this.find(topic);
    if (known) return known;
    const { nodes, characters, depth } = this.#limits;
    if (!force && (this.#nodes.size >= nodes || this.#characters >= characters)) {
      this.isFull = true;
      return undefined;
    }
    const levels = topic.split("/");
    if (levels.length > depth) levels.push(levels.splice(depth - 1).join("/"));
    let node = this.root;
    for (const name of levels) {
      const child = node.children?.get(name);
      node = child ?? node.append(name);
      if (child) continue;
      this.#nodes.set(node.topic, node);
      this.#characters += node.topic.length;
    }
    this.version++;
    return node;
  }

  /**
   * Records a message. `seconds` is the listening time so far, or undefined if the message must not affect rates.
   * Returns false if it was left out, or is a known retained message that a new subscription has delivered again.
   */
  add(message, seconds, force = false) {
    const node = this.insert(message.topic, force);
    if (!node) return false;
    const { last } = node;
    if (message.retain) {
      const [before, hash] = [node.retainedHash, hashOf(message.payload)];
      node.retainedHash = hash;
      if (last && (hash === before || hash === hashOf(last.payload))) return false;
    }
    if (!last) this.version++;
    for (let each = node; each; each = each.parent) {
      each.messages++;
      if (!last) each.topics++;
      if (message.retain || seconds === undefined) continue;
      each.weight = each.weightAt(seconds) + 1;
      each.weighed = seconds;
    }
    this.#keep(node, message);
    return true;
  }

  #keep(node, message) {
    const { recent, recentBytes, bytes, cutBytes } = this.#limits;
    const others = this.bytes - node.bytes;
    node.recent.push(message);
    node.bytes += memoryOf(message);
    // Older messages may fill only half of the budget, which leaves room for the last values of new topics.
    const allowed = () => (others + node.bytes > bytes / 2 ? 1 : node.bytes > recentBytes ? 2 : recent);
    while (node.recent.length > allowed()) node.bytes -= memoryOf(node.recent.shift());
    if (others + node.bytes > bytes && node.bytes > overhead + message.topic.length + cutBytes) {
      node.recent = [{ ...message, payload: message.payload.slice(0, cutBytes), properties: {}, size: message.payload.length }];
      node.bytes = memoryOf(node.last);
    }
    this.bytes = others + node.bytes;
  }

  search(text) {
    this.#matches = text ? matcher(text) : undefined;
    this.#closedInSearch.clear();
    this.version++;
  }

  isOpen(node) {
    if (node.hasUnloaded) return false;
    if (this.#matches) return !this.#closedInSearch.has(node);
    // A small first level starts open.
    return node.isOpen ?? this.#opensAll ?? (node.depth === 1 && node.children?.size <= 12 && this.root.children.size <= 8);
  }

  setOpen(node, isOpen) {
    if (this.#matches) this.#closedInSearch[isOpen ? "delete" : "add"](node);
    else node.isOpen = isOpen;
    this.version++;
  }

  setAllOpen(isOpen) {
    if (!this.#matches) this.#opensAll = isOpen;
    for (const node of this.#nodes.values()) if (node.isBranch) this.setOpen(node, isOpen);
  }

  /** Opens the ancestors of a node. */
  reveal(node) {
    for (let each = node.parent; each; each = each.parent) each.isOpen = true;
    this.version++;
  }

  /** Returns the nodes to display, in order, and the number of topics that match the search. */
  rows() {
    const rows = [];
    let matching = 0;
    const visit = (node) => {
      const [end, before, isOpen] = [rows.push(node), matching, this.isOpen(node)];
      if ((node.last || !node.children) && this.#matches?.(node.topic)) matching++;
      if (node.children && (isOpen || this.#matches)) node.sorted.forEach(visit);
      if (this.#matches && matching === before) rows.length = end - 1;
      else if (!isOpen) rows.length = end;
    };
    this.root.sorted.forEach(visit);
    return { rows, matching };
  }
}
