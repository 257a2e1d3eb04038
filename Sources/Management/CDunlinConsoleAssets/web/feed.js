// The topic tree's MQTT connection. It samples heavy traffic by unsubscribing for a while, which also relieves the broker.

import { account, MQTT } from "./mqtt.js";
import { noteGap } from "./sparkplug.js";

/** The average limit per second, in messages or kilobytes. */
export const rateMax = 5000;
/** A busy browser receives the messages of several seconds at once. */
const burstMax = 2 * rateMax;
const [retryMin, retryMax] = [1000, 8000];
/** Sparkplug B births are exempt from sampling, because later messages need their metric names. */
const births = ["spBv1.0/+/NBIRTH/+", "spBv1.0/+/DBIRTH/+/+"];
const birthTopic = /^spBv1\.0\/[^/]*\/[ND]BIRTH\//;

/** A leaky bucket that closes when it overflows and opens when it has drained. */
class Budget {
  isOpen = true;
  #level = 0;
  #updated = 0;
  #reopened = -Infinity;

  constructor(onChange) {
    this.onChange = onChange;
  }

  get isSampling() {
    return !this.isOpen || performance.now() - this.#reopened < 10_000;
  }

  spend(bytes) {
    // The cap limits a gap to about half a minute.
    this.#level = Math.min(30 * rateMax, this.#drain() + Math.max(1, bytes / 1000));
    if (!this.isOpen || this.#level <= burstMax) return;
    this.isOpen = false;
    this.onChange();
    this.#wait();
  }

  #drain() {
    const now = performance.now();
    this.#level = Math.max(0, this.#level - ((now - this.#updated) * rateMax) / 1000);
    this.#updated = now;
    return this.#level;
  }

  #wait() {
    // The jitter keeps a periodic publisher from falling into every gap.
    if (this.#drain() > 0) return void setTimeout(() => this.#wait(), 100 + 400 * Math.random());
    this.isOpen = true;
    this.#reopened = this.#updated;
    this.onChange();
  }
}

export class Feed {
  /** One of connecting, live, retrying, login and failed. The last three come with a `problem`. */
  state = "connecting";
  problem;
  isPaused = false;
  /** Whether sampling has ever skipped messages. */
  hasSampled = false;
  #client;
  #isConnected = false;
  #filters;
  #selected;
  #subscribed = new Set();
  /** The filters whose retained messages need not be sent again. */
  #replayed = new Set();
  #all = new Budget(() => this.#update());
  #exempt = new Budget(() => this.#update());
  #listened = 0;
  #since;
  /** The number of unacknowledged UNSUBSCRIBE packets. Messages that precede the acknowledgement belong to the sample. */
  #closing = 0;
  #retry;
  #delay = retryMin;

  /** The feed fails if the first filter is refused. `onRefused` reports the others. */
  constructor(filters, { onMessage, onChange, onRefused }) {
    this.#filters = filters;
    Object.assign(this, { onMessage, onChange, onRefused });
  }

  /** The time spent subscribed. Rates are based on it, so that gaps do not lower them. */
  get seconds() {
    return (this.#listened + (this.#since === undefined ? 0 : performance.now() - this.#since)) / 1000;
  }

  get isSampling() {
    return this.#all.isSampling || this.isSamplingSelected;
  }

  get isUnresponsive() {
    return this.#client?.isUnresponsive ?? false;
  }

  get isSamplingSelected() {
    return this.#exempt.isSampling;
  }

  async start(login = account) {
    this.stop();
    const client = new MQTT({
      onMessage: (message) => client === this.#client && this.#receive(message),
      onEnd: (error) => this.#fail(client, error),
    });
    this.#client = client;
    try {
      await client.connect(login);
    } catch (error) {
      return this.#fail(client, error);
    }
    if (client !== this.#client) return;
    this.#isConnected = true;
    if (this.isPaused) this.#enter("live");
    this.#update();
  }

  stop() {
    clearTimeout(this.#retry);
    this.#client?.end();
    [this.#client, this.#isConnected] = [undefined, false];
    this.#subscribed.clear();
    this.#replayed.clear();
    this.#update();
  }

  setPaused(isPaused) {
    this.isPaused = isPaused;
    this.#replayed.clear();
    this.#update();
  }

  /** Gives a topic its own subscription, which stays while the others are sampled. The broker sends one copy of each message. */
  select(topic, needsRetained) {
    this.#replayed.delete(this.#selected);
    if (!needsRetained) this.#replayed.add(topic);
    this.#selected = topic;
    this.#exempt = new Budget(() => this.#update());
    this.#update();
  }

  #receive(message) {
    if (this.isPaused) return;
    message.time = Date.now();
    const isExempt = message.topic === this.#selected || birthTopic.test(message.topic);
    const isInSample = !isExempt || this.#since !== undefined || this.#closing > 0;
    this.onMessage(message, isInSample ? this.seconds : undefined);
    // Retained messages arrive in one burst, and only once.
    if (!message.retain) (isExempt ? this.#exempt : this.#all).spend(message.packetSize);
  }

  /** Makes the subscriptions match the state. */
  #update() {
    const client = this.#client;
    const isActive = this.#isConnected && !this.isPaused && this.#exempt.isOpen;
    const isListening = isActive && this.#all.isOpen;
    this.hasSampled ||= !this.#all.isOpen || !this.#exempt.isOpen;
    this.#listened = this.seconds * 1000;
    this.#since = isListening ? performance.now() : undefined;
    const wanted = new Set(isListening ? this.#filters : []);
    if (isActive && this.#selected) wanted.add(this.#selected);
    if (isActive && !isListening && ["#", "spBv1.0/#"].includes(this.#filters[0])) {
      for (const filter of births) {
        wanted.add(filter);
        this.#replayed.add(filter);
      }
    }
    if (!isListening && !wanted.has(births[0])) noteGap();
    for (const filter of wanted) if (!this.#subscribed.has(filter)) this.#subscribe(client, filter);
    for (const filter of this.#subscribed) {
      if (wanted.has(filter)) continue;
      this.#closing++;
      const done = () => this.#closing--;
      client.unsubscribe(filter).then(done, done);
    }
    this.#subscribed = wanted;
  }

  async #subscribe(client, filter) {
    const [isMain, retained] = [filter === this.#filters[0], !this.#replayed.has(filter)];
    this.#replayed.add(filter);
    try {
      await client.subscribe(filter, 0, { retained });
    } catch (error) {
      if (isMain) this.#fail(client, error);
      else if (client === this.#client && retained) this.onRefused(filter, error);
      return;
    }
    if (!isMain || client !== this.#client) return;
    this.#delay = retryMin;
    if (this.state !== "live") this.#enter("live");
  }

  #fail(client, error) {
    if (client !== this.#client) return;
    this.stop();
    if (error.isTemporary) {
      this.#retry = setTimeout(() => this.start(), this.#delay);
      this.#delay = Math.min(retryMax, 2 * this.#delay);
    }
    this.#enter(error.isTemporary ? "retrying" : error.needsLogin ? "login" : "failed", error.message);
  }

  #enter(state, problem) {
    [this.state, this.problem] = [state, problem];
    this.onChange();
  }
}
