// What the nodes' figures say about the cluster.

import { ask } from "./api.js";
import { link } from "./dom.js";
import { words } from "./words.js";

const texts = words.overview;
/** Must equal `ClockReading.differenceMax`, the threshold used by the logs and `node check`. */
const maxClockSkewMilliseconds = 60_000;

/** Who is in the cluster. A node that is alone has no members. */
export async function membersOf(nodes, signal) {
  return nodes.some((item) => item.gossip) ? (await ask("members", {}, signal)).members : [];
}

/** One item per bridge. Makes no request if no node has a bridge. */
export async function bridgesOf(nodes, signal) {
  return nodes.some((item) => item.bridges) ? (await ask("bridges", {}, signal)).items : [];
}

/** What wants attention, the most urgent first. */
export function findings(nodes, missing, members, bridges = []) {
  const found = [];
  const add = (level, text, name) => found.push({ level, text, name, to: link("node", { name }) });
  for (const member of members) {
    if (member.state !== "alive") add(member.state === "dead" ? 0 : 2, texts.gone(member.name, member.state), member.name);
  }
  const gone = new Set(members.filter((member) => member.state !== "alive").map((member) => member.name));
  for (const one of missing) if (!gone.has(one.name)) add(0, texts.silent(one.name), one.name);
  for (const { node, links, storage, replicas } of nodes) {
    if (!node.accepts_clients) add(1, texts.draining(node.name), node.name);
    if (storage?.failing) add(0, texts.noStorage(node.name), node.name);
    if (storage?.damage) add(1, texts.damaged(node.name), node.name);
    if (replicas && !replicas.backups?.some((backup) => backup.in_step)) add(1, texts.noBackup(node.name), node.name);
    for (const peer of links?.peers ?? []) {
      if (gone.has(peer.name)) continue;
      if (peer.state === "connecting") add(0, texts.noLink(node.name, peer.name), node.name);
      else if (peer.state === "connected" && !peer.in_step) add(2, texts.behind(node.name, peer.name), node.name);
      if (peer.congested) add(1, texts.congested(node.name, peer.name), node.name);
      if (node.name < peer.name && Math.abs(peer.clock_ahead_ms ?? 0) > maxClockSkewMilliseconds) {
        add(2, texts.clockOff(node.name, peer.name), node.name);
      }
    }
  }
  for (const { name, node, state, error } of bridges) {
    if (state === "connecting") add(1, words.bridges.down(name), node);
    else if (state === "orphaned") add(2, words.bridges.orphaned(name), node);
    else if (error) add(2, words.bridges.failing(name), node);
  }
  return found.sort((left, right) => left.level - right.level);
}

/** The worse of the two links between two nodes: "good", "warn" if another node relays it, or "bad". */
export function linkBetween(one, other) {
  const states = [[one, other], [other, one]].map(([from, to]) => {
    const peer = from.links?.peers.find((peer) => peer.name === to.node.name);
    if (peer?.state !== "connected") return "bad";
    return peer.via || peer.incoming_via ? "warn" : "good";
  });
  return ["bad", "warn"].find((state) => states.includes(state)) ?? "good";
}

const counters = {
  received: (broker) => broker.publishes_received,
  sent: (broker) => broker.publishes_sent,
  dropped: (broker) => broker.dropped.slow + broker.dropped.queue + broker.dropped.size,
  refused: (broker) => broker.refused.connect + broker.refused.publish + broker.refused.subscribe,
};

/** Turns answers that follow each other into rates. */
export class Rates {
  #last = new Map();
  #time;
  history = { received: [], sent: [] };
  totals = { dropped: 0, refused: 0 };

  add(nodes, now) {
    const seconds = this.#time === undefined ? undefined : (now - this.#time) / 1000;
    const sums = { received: 0, sent: 0, dropped: 0, refused: 0 };
    const last = new Map();
    for (const { node, broker } of nodes) {
      // After a restart a node counts from 0.
      const key = `${node.name} ${node.boot_epoch}`;
      const counts = Object.fromEntries(Object.entries(counters).map(([name, read]) => [name, read(broker)]));
      const before = this.#last.get(key) ?? counts;
      for (const name in sums) sums[name] += counts[name] - before[name];
      last.set(key, counts);
    }
    this.#last = last;
    this.#time = now;
    if (seconds === undefined) return;
    for (const name in this.history) {
      this.history[name].push(sums[name] / seconds);
      if (this.history[name].length > 90) this.history[name].shift();
    }
    for (const name in this.totals) this.totals[name] += sums[name];
  }
}
