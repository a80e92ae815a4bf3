// The panel's model of the proxy: lists, and the events that update them. No DOM access.

import { call } from "./call.js";

/** How far back the charts go. */
export const WINDOW_SECONDS = 300;
const NEWEST_UPDATES = 100;
// As many as the proxy keeps.
const KEPT_DIVERGENCES = 1024;
const LIVE_EVENTS = new Set(["rates"]);

export const state = {
  /** By id, in the proxy's order. Each: the record, `queue`, `up`, `upError`, `rates`, `samples`. */
  nodes: new Map(),
  letters: new Map(),
  divergences: new Map(),
  /** Reads that nodes answered differently. */
  reads: new Map(),
  /** By sequence. */
  updates: new Map(),
  /** Totals over all nodes, in the same shape as for one node. */
  total: { rates: empty(), samples: [] },
  /** Readiness conditions that are failing. */
  conditions: [],
  host: "",
  /** live, connecting, lost. */
  link: "connecting",
  linkError: null,
  /** When the last event came. */
  updatedAt: null,
  /** Whether the lists were fetched, so that an empty list really is empty. */
  listed: false,
};

// Events are held back while lists are fetched, because a list may be older than an event that arrived first.
let held = null;

function empty() {
  return { reads: 0, updates: 0, errors: 0, pending: 0 };
}

export const idOf = (record) => (record.host.includes(":") ? `[${record.host}]:${record.port}` : `${record.host}:${record.port}`);

/** What to call the node at an address: its name, if it has one. */
export const nameOf = (id) => state.nodes.get(id)?.name ?? id;

export const readKey = (read) => `${read.method} ${read.path}`;

export const letterKey = (letter) => `${letter.node} ${letter.sequence}`;

/** Whether a node is being filled with another one's data. */
export const isCloneTarget = (node) => ["waiting", "copying"].includes(node.clone?.state);

/** Whether a node has left the list, and not only the configuration: a drain or a clone keeps it listed. */
export const isUnlisted = (node) => node.missing && !node.active && !isCloneTarget(node);

/** A node's status label, and its severity (`mood`): good, calm, set, busy or bad. */
export function condition(node) {
  if (isCloneTarget(node)) return { word: "being filled", mood: "busy" };
  if (isUnlisted(node)) return node.maintenance ? { word: "maintenance, missing", mood: "set" } : { word: "missing", mood: "bad" };
  if (node.clone) return { word: "clone failed", mood: "bad" };
  if (!node.active) return { word: "inactive", mood: "calm" };
  if (node.queue?.state === "parked") return { word: "parked", mood: "bad" };
  if (node.sync) return { word: "out of sync", mood: "bad" };
  const down = node.up === false;
  if (node.maintenance) return { word: down ? "maintenance, down" : "maintenance", mood: "set" };
  if (down) return { word: "down", mood: "bad" };
  if (node.draining) return { word: "draining", mood: "set" };
  if (node.queue?.state === "cloning") return { word: "being copied", mood: "busy" };
  if (node.queue?.state === "waiting") return { word: "waiting", mood: "busy" };
  if (node.queue?.sync?.state === "in-doubt") return { word: "in doubt", mood: "busy" };
  if (node.queue?.sync?.state === "probation") return { word: "on probation", mood: "busy" };
  if (node.queue && node.queue.pending > 0 && node.queue.oldest_seconds > 2) return { word: "catching up", mood: "busy" };
  return { word: node.primary ? "primary" : "up", mood: "good" };
}

/** Applies a batch of events. */
export function apply(events) {
  state.updatedAt = Date.now();
  let rates = false;
  for (const event of events) {
    if (event.name === "begin") {
      state.link = "live";
      state.linkError = null;
    }
    rates ||= event.name === "rates";
    if (held && !LIVE_EVENTS.has(event.name)) held.push(event);
    else applyOne(event);
  }
  if (rates) addUp();
}

function applyOne({ name, data }) {
  const apply = EVENTS[name];
  if (apply) apply(data);
}

const EVENTS = {
  node(record) {
    if (record.removed) state.nodes.delete(idOf(record));
    else putNode(record);
  },
  health({ node, up, error }) {
    const known = state.nodes.get(node);
    if (known) Object.assign(known, { up, upError: error });
  },
  queue(queue) {
    const known = state.nodes.get(queue.node);
    if (known && (known.active || isCloneTarget(known))) known.queue = queue;
  },
  rates(rates) {
    const known = state.nodes.get(rates.node);
    if (!known) return;
    known.rates = { reads: rates.gets, updates: rates.sets + rates.deletes, errors: rates.errors, pending: rates.pending };
    sample(known.samples, known.rates);
  },
  update(update) {
    state.updates.set(update.sequence, update);
    for (const sequence of [...state.updates.keys()].sort((a, b) => a - b)) {
      if (state.updates.size <= NEWEST_UPDATES) break;
      state.updates.delete(sequence);
    }
  },
  "dead-letter"(letter) {
    if (letter.removed) state.letters.delete(letterKey(letter));
    else state.letters.set(letterKey(letter), letter);
  },
  divergence(divergence) {
    state.divergences.set(divergence.sequence, divergence);
    if (state.divergences.size > KEPT_DIVERGENCES) state.divergences.delete(Math.min(...state.divergences.keys()));
  },
  "read-divergence"(read) {
    if (read.removed) state.reads.delete(readKey(read));
    else state.reads.set(readKey(read), read);
  },
};

/** Stores a node record from an event or a response. */
export function putNode(record) {
  const id = idOf(record);
  const known = state.nodes.get(id) ?? { id, queue: null, up: null, upError: null, rates: empty(), samples: [] };
  const { host, port, priority, active, maintenance } = record;
  const [draining, tls, clone] = [record.draining === true, record.tls === true, record.clone ?? null];
  Object.assign(known, { host, port, priority, active, maintenance, draining, tls, clone });
  Object.assign(known, { primary: record.primary === true, sync: record.sync ?? null });
  Object.assign(known, { name: record.name ?? null, missing: record.missing === true });
  if (!active) Object.assign(known, { queue: isCloneTarget(known) ? known.queue : null, up: null, upError: null });
  state.nodes.set(id, known);
}

/** Stores the response to a change of settings. It only echoes them, and says nothing of the node's role or sync. */
export function putSettings(record) {
  const known = state.nodes.get(idOf(record));
  putNode({ missing: known?.missing && known.active, ...record, primary: known?.primary, sync: known?.sync });
}

function sample(samples, rates) {
  const now = Date.now();
  samples.push({ at: now, ...rates });
  const oldest = now - WINDOW_SECONDS * 1000;
  while (samples[0].at < oldest) samples.shift();
}

function addUp() {
  const sum = empty();
  for (const node of state.nodes.values()) {
    for (const key of Object.keys(sum)) sum[key] += node.rates[key];
  }
  state.total.rates = sum;
  sample(state.total.samples, sum);
}

/** Fetches the full lists, for which events only carry changes. */
export async function refetch() {
  if (held) return;
  held = [];
  try {
    const paths = ["nodes", "queues", "dead-letters", "divergences", "divergences/reads", `updates?limit=${NEWEST_UPDATES}`];
    const lists = await Promise.all(paths.map((path) => call("GET", path)));
    const [nodes, queues, letters, divergences, reads, updates] = lists.map((list) => list.results);
    const before = state.nodes;
    state.nodes = new Map();
    for (const record of nodes) {
      const known = before.get(idOf(record));
      if (known) state.nodes.set(known.id, known);
      putNode(record);
    }
    queues.forEach(EVENTS.queue);
    state.letters = new Map(letters.map((letter) => [letterKey(letter), letter]));
    state.divergences = new Map(divergences.map((one) => [one.sequence, one]));
    state.reads = new Map(reads.map((read) => [readKey(read), read]));
    state.updates = new Map(updates.map((update) => [update.sequence, update]));
    state.listed = true;
  } finally {
    const waiting = held;
    held = null;
    waiting.forEach(applyOne);
  }
}

/** Fetches the failing conditions from `/readyz`. */
export async function lookAtReadiness() {
  const answer = await fetch(new URL("../readyz", import.meta.url), { cache: "no-store" });
  const { conditions } = await answer.json();
  state.conditions = conditions.filter((condition) => !condition.ok);
}

/** The stream ended: the data is stale from now on. */
export function lose(error) {
  state.link = state.updatedAt ? "lost" : "connecting";
  state.linkError = error;
}
