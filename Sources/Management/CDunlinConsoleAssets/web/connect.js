// Tells the user of a broker without clients where to connect.

import { facts, fill, h, link } from "./dom.js";
import { totalsOf } from "./history.js";
import { card } from "./ui.js";
import { words } from "./words.js";

const texts = {
  title: "Connect a client",
  intro: "No client is connected. Point any MQTT client at one of these addresses, or at the published port of a container:",
  virtual: "Virtual address",
  commands: "To try it, run these commands in two terminals, with -u USER -P PASSWORD if clients must log in:",
  test: "Try it in the browser",
};

const nodesMax = 5;
const paths = { mqtt: "", mqtts: "", ws: "/mqtt", wss: "/mqtt" };
const wildcards = ["0.0.0.0", "[::]"];

const split = (address) => /^(.+):(\d+)$/.exec(address ?? "")?.slice(1) ?? [];

/** A node's standard listeners as `{scheme, host, port}`. `ownHost` replaces a wildcard address. */
function endpoints({ listeners }, ownHost) {
  return Object.keys(paths).flatMap((scheme) => {
    const [host, port] = split(listeners[scheme]);
    return host ? [{ scheme, host: wildcards.includes(host) ? ownHost : host, port, isWildcard: wildcards.includes(host) }] : [];
  });
}

/** The name and endpoints of each place to connect to. A pair's virtual address comes first, because it survives a failover. */
function places(statuses) {
  // A single node is on the host that serves this page. The members of a cluster advertise their hosts.
  const hostOf = ({ listeners }) => (statuses.length > 1 && split(listeners.gossip)[0]) || location.hostname;
  const nodes = statuses.map(({ node }) => [words.nodeName(node.name), endpoints(node, hostOf(node))]);
  const pair = statuses.find((status) => status.virtual_address);
  const virtual = pair ? endpoints(pair.node, pair.virtual_address.address.split("/")[0]).filter(({ isWildcard }) => isWildcard) : [];
  return [[texts.virtual, virtual], ...nodes].filter(([, list]) => list.length > 0).slice(0, nodesMax);
}

function content(all) {
  const url = ({ scheme, host, port }) => h("span", { class: "mono" }, `${scheme}://${host}:${port}${paths[scheme]}`);
  const plain = all.flatMap(([, list]) => list).find(({ scheme }) => scheme === "mqtt");
  const target = plain && `-h ${plain.host.replace(/^\[|\]$/g, "")} -p ${plain.port} -t hello`;
  return [
    h("p", {}, texts.intro),
    facts(...all.map(([name, list]) => [name, h("span", { class: "connect-addresses" }, list.map(url))])),
    plain && [h("p", {}, texts.commands), h("pre", { class: "code" }, `dunlin sub ${target}\ndunlin pub ${target} -m world`)],
  ];
}

/** Returns a card `element` that is shown while no node has a client or a session, and `update`, which takes `GET nodes`. */
export function connectCard() {
  const body = h("div");
  const element = card(texts.title, { class: "connect", actions: h("a", { href: link("publish") }, texts.test) }, body);
  element.hidden = true;
  let drawn;
  function update({ items, nodes }) {
    const { connections, sessions } = totalsOf(items);
    const isFailingOver = items.some(({ replicas }) => replicas?.stand_ins?.length > 0);
    const all = connections + sessions === 0 && nodes.length === 0 && !isFailingOver ? places(items) : [];
    element.hidden = all.length === 0;
    // Drawing the same text again would clear the selection of a user who is copying it.
    if (JSON.stringify(all) !== drawn) fill(body, !element.hidden && content(all));
    drawn = JSON.stringify(all);
  }
  return { element, update };
}
