// The node list, and the node actions that it shares with the node dialog.

import { call, nodePath } from "./call.js";
import { draw } from "./curve.js";
import { ask, complain, explain, onPress, onSubmit, open, say } from "./dialogs.js";
import { attribute, copy, keyed, one, parts, show, text } from "./dom.js";
import { age, bytes, count, many, plainly } from "./format.js";
import { condition, idOf, nameOf, putSettings, refetch, state } from "./state.js";

const MOODS = ["bad", "busy", "set", "calm", "good"];
const views = new Map();
const tiles = {};
let totals;
let openNode;

/** Sets up the view; `onOpen(id)` shows one node. */
export function prepareNodes(onOpen, render) {
  openNode = onOpen;
  for (const tile of document.querySelectorAll("[data-tile]")) tiles[tile.dataset.tile] = tile;
  totals = parts(one(".tiles")).curves;
  one("#filter").addEventListener("input", render);
  one("#problems-first").addEventListener("change", render);
  prepareAdding();
}

export function renderNodes() {
  renderTiles();
  const search = one("#filter").value.trim().toLowerCase();
  let nodes = [...state.nodes.values()];
  if (search) nodes = nodes.filter((node) => `${node.name ?? ""} ${node.id} ${condition(node).word}`.toLowerCase().includes(search));
  if (one("#problems-first").checked) nodes.sort(byProblem);
  keyed(one("#node-rows"), views, nodes, (node) => node.id, build, update);
  const none = one("#no-nodes");
  show(none, nodes.length === 0 && state.listed);
  text(none, state.nodes.size ? "No node's name or state contains that." : "No nodes yet. Add one here or in the configuration.");
}

function byProblem(a, b) {
  const mood = (node) => MOODS.indexOf(condition(node).mood);
  return mood(a) - mood(b) || b.rates.pending - a.rates.pending;
}

function renderTiles() {
  const nodes = [...state.nodes.values()];
  const serving = nodes.filter((node) => node.active && !node.maintenance && !node.draining && node.up !== false && node.queue?.state !== "parked" && !node.sync);
  const { rates, samples } = state.total;
  text(tiles.serving, `${serving.length} of ${nodes.length}`);
  const out = nodes.filter((node) => ["bad", "busy"].includes(condition(node).mood));
  text(tiles.out, out.length === 0 ? "none with problems" : out.length === 1 ? `problem: ${nameOf(out[0].id)}` : `${out.length} with problems`);
  tiles.out.classList.toggle("bad", out.length > 0);
  for (const key of ["reads", "updates", "errors", "pending"]) {
    text(tiles[key], count(rates[key]));
    draw(totals[key], samples, [key], { grain: 2, area: true });
  }
  tiles.errors.classList.toggle("bad", rates.errors > 0);
}

function build(node) {
  const view = copy("t-node");
  view.id = node.id;
  onPress(view.refs.name, () => openNode(view.id));
  onPress(view.refs.maintenance, () => toggle(state.nodes.get(view.id), "maintenance"));
  return view;
}

function update({ refs, curves }, node) {
  text(refs.name, nameOf(node.id));
  text(refs.address, node.name ? node.id : "");
  text(refs.priority, `priority ${node.priority}`);
  attribute(refs.maintenance, "aria-label", `Maintenance of ${nameOf(node.id)}`);
  progress(refs.progress, node);
  badge(refs.badge, node);
  const why = reason(node);
  text(refs.why, why);
  attribute(refs.why, "title", why);
  attribute(refs.maintenance, "aria-checked", node.maintenance);
  text(refs.pending, node.queue ? count(node.queue.pending) : "–");
  text(refs.backlog, backlog(node));
  const silent = !node.active;
  for (const key of ["reads", "updates", "errors"]) text(refs[key], silent ? "–" : count(node.rates[key]));
  refs.errors.classList.toggle("bad", node.rates.errors > 0);
  for (const key of ["pending", "reads", "updates"]) draw(curves[key], node.samples, [key], { area: key === "pending" });
}

/** Shows a node's status in a badge. */
export function badge(element, node) {
  const { word, mood } = condition(node);
  text(element, word);
  attribute(element, "data-mood", mood);
}

/** Shows how far a refill has come in a bar, which is hidden otherwise. */
export function progress(bar, node) {
  const percent = node.clone?.percent;
  show(bar, percent !== undefined);
  attribute(bar, "value", percent ?? 0);
}

/** The reason for a node's status; empty if there is nothing to explain. */
export function reason(node) {
  if (node.clone) return copying(node.clone);
  if (node.missing) return "It has left the configured list. If it will not return, forget it under Status.";
  if (node.sync) return `${node.sync.message}. Status has the repairs.`;
  const error = node.up === false ? (node.upError ?? node.queue?.last_error) : node.queue?.pending > 0 && node.queue.last_error;
  if (error) return plainly(error, node.id);
  if (node.queue?.sync && node.queue.sync.state !== "unchecked") return node.queue.sync.message;
  return node.queue?.limited_by === "order" ? "writes wait for earlier ones: see --ordering" : "";
}

/** The progress of a clone, or why it failed. */
export function copying({ state, from, seconds, message }) {
  if (state === "failed") return message;
  const how = state === "waiting" ? `waiting for ${nameOf(from)} to finish earlier writes` : `copying from ${nameOf(from)}`;
  return `${how}, ${age(seconds)}${message ? `: ${message}` : ""}`;
}

/** Size and age of the pending writes; empty if they are less than a second old. */
export function backlog({ queue }) {
  if (!queue || queue.pending === 0 || queue.oldest_seconds < 1) return "";
  return `${bytes(queue.bytes)}, oldest ${age(queue.oldest_seconds)}`;
}

/** Toggles a setting of a node; asks first if that would drop writes. */
export async function toggle(node, key) {
  const change = { [key]: !node[key] };
  const done = await orDiscard(node, `Deactivate ${nameOf(node.id)}?`, "deactivate it", (query) => call("PUT", nodePath(node, query), change));
  if (!done) return;
  done.results.forEach(putSettings);
  const now = state.nodes.get(node.id);
  const words = {
    active: ["is inactive", "is active"],
    maintenance: ["is out of maintenance and catches up", "is in maintenance: its writes wait"],
    tls: ["is now reached without TLS", "is now reached over TLS"],
  };
  say(`${nameOf(node.id)} ${words[key][Number(now?.[key] ?? change[key])]}${dropped(done)}.`);
}

/** Removes a node; asks first, and again if that would drop writes. */
export async function remove(node) {
  const sure = await ask({
    title: `Remove ${nameOf(node.id)}?`,
    paragraphs: ["It gets no more reads and no more writes. Other nodes are not touched."],
    yes: "Remove",
    danger: true,
  });
  if (!sure) return;
  const done = await orDiscard(node, `Remove ${node.id} anyway?`, "remove it", (query) => call("DELETE", nodePath(node, query)));
  if (!done) return;
  state.nodes.delete(node.id);
  one("#node").close();
  say(`${node.id} is removed${dropped(done)}.`);
}

const dropped = ({ discarded }) => (discarded ? `, and ${many(discarded, "write")} dropped` : "");

/** Runs `change("")`. If that would drop writes, asks for confirmation and runs `change("?discard=true")`. */
async function orDiscard(node, title, verb, change) {
  try {
    return await change("");
  } catch (error) {
    if (error.status !== 409 || !error.data.nodes) throw error;
    const waiting = error.data.nodes.reduce((sum, { pending }) => sum + pending, 0);
    const sure = await ask({
      title,
      paragraphs: [
        `${many(waiting, "write")} ${waiting === 1 ? "waits" : "wait"} for ${node.id} and would be dropped for good.`,
        "Maintenance keeps them instead.",
      ],
      yes: `Drop ${count(waiting)} and ${verb}`,
      danger: true,
    });
    return sure ? change("?discard=true") : null;
  }
}

function prepareAdding() {
  const dialog = one("#add");
  const form = one("form", dialog);
  const error = one(".error", form);
  one("#add-node").addEventListener("click", () => {
    form.reset();
    show(error, false);
    open(dialog);
    form.elements.address.focus();
  });
  onSubmit(form, async () => {
    show(error, false);
    try {
      const added = await add(form.elements);
      if (added) dialog.close();
    } catch (thrown) {
      text(error, explain(thrown));
      show(error, true);
      form.elements.address.focus();
      return;
    }
    refetch().catch(complain);
  });
}

async function add({ address, priority, active, maintenance, tls }) {
  const found = /^\s*(?:\[([0-9a-fA-F:.]+)\]|([^\s:/]+)):(\d+)\s*$/.exec(address.value);
  if (!found) throw new Error("Write the address as HOST:PORT, an IPv6 address in brackets: [::1]:8080");
  const node = { host: found[1] ?? found[2], port: Number(found[3]) };
  if (state.nodes.has(idOf(node))) throw new Error(`${idOf(node)} already exists`);
  const record = { priority: Number(priority.value), active: active.checked, tls: tls.checked };
  // No maintenance for an inactive node: it should get its writes as soon as it has been cloned.
  record.maintenance = record.active && maintenance.checked;
  const done = await call("PUT", nodePath(node), record);
  done.results.forEach(putSettings);
  one("#add").close();
  say(`${idOf(node)} is added.`);
  return true;
}
