// The node dialog: charts and all actions for one node.

import { call, nodePath } from "./call.js";
import { draw, reach } from "./curve.js";
import { ask, explain, onPress, onSubmit, open, say } from "./dialogs.js";
import { attribute, one, parts, show, text } from "./dom.js";
import { age, count, many } from "./format.js";
import { backlog, badge, copying, progress, reason, remove, toggle } from "./nodes.js";
import { isCloneTarget, isUnlisted, nameOf, putNode, putSettings, refetch, state } from "./state.js";

const dialog = one("#node");
const { refs, curves } = parts(dialog);
let shown = null;

const node = () => state.nodes.get(shown);

export function prepareNode() {
  onPress(refs.active, () => toggle(node(), "active"));
  onPress(refs.maintenance, () => toggle(node(), "maintenance"));
  onPress(refs.tls, () => toggle(node(), "tls"));
  onPress(refs.drain, drain);
  onPress(refs.primary, makePrimary);
  onPress(refs.vouch, vouch);
  onPress(refs.discard, discard);
  onPress(refs.remove, () => remove(node()));
  onSubmit(refs["priority-form"], setPriority);
  onSubmit(refs["sync-form"], sync);
  onSubmit(refs["clone-form"], clone);
  onPress(refs["clone-done"], filled);
  onPress(refs["clone-stop"], giveUp);
}

/** Shows a node. */
export function showNode(id) {
  shown = id;
  show(one(".said", dialog), false);
  show(refs["sync-error"], false);
  refs["sync-from"].value = "";
  refs.priority.value = node().priority;
  const sources = [...state.nodes.values()].filter((other) => other.active && !other.sync && other.id !== id);
  refs["clone-from"].replaceChildren(...sources.map((other) => new Option(nameOf(other.id), other.id)));
  open(dialog);
  renderNode();
}

export function renderNode() {
  if (!dialog.open) return;
  const one = node();
  if (!one) return dialog.close();
  text(dialog.querySelector("h2"), one.name ? `${one.name} (${one.id})` : one.id);
  badge(refs.badge, one);
  const why = isCloneTarget(one) ? "" : reason(one);
  text(refs.error, why);
  show(refs.error, why !== "");
  attribute(refs.active, "aria-checked", one.active);
  attribute(refs.maintenance, "aria-checked", one.maintenance);
  attribute(refs.tls, "aria-checked", one.tls);
  for (const key of ["active", "tls"]) attribute(refs[key], "aria-disabled", isUnlisted(one));
  attribute(refs.drain, "aria-disabled", !one.active || one.maintenance || one.draining);
  attribute(refs.discard, "aria-disabled", !one.queue);
  show(refs["primary-row"], one.active && !one.primary && !one.sync && [...state.nodes.values()].some((other) => other.primary));
  show(refs["vouch-row"], one.sync !== null);
  show(refs["clone-form"], (!one.active || one.sync !== null) && !isCloneTarget(one) && !isUnlisted(one));
  show(refs.clone, isCloneTarget(one));
  // A refill ends by itself.
  show(refs["clone-done"], one.clone?.percent === undefined);
  progress(refs.progress, one);
  text(refs["clone-how"], isCloneTarget(one) ? copying(one.clone) : "");
  text(refs.pending, one.queue ? count(one.queue.pending) : "–");
  text(refs.backlog, backlog(one));
  for (const key of ["reads", "updates", "errors"]) text(refs[key], count(one.rates[key]));
  // The cursor of a parked node includes dropped writes.
  const cursor = one.queue?.state === "parked" ? 0 : one.queue?.cursor;
  text(refs.cursor, cursor ? `Processed up to ${cursor}.` : "");
  const now = Date.now();
  const waiting = draw(curves.pending, one.samples, ["pending"], { now, grain: 1, area: true });
  const most = draw(curves.rates, one.samples, ["reads", "updates", "errors"], { now, grain: 1 });
  const since = `${age(reach(one.samples, now))} ago`;
  for (const axis of dialog.querySelectorAll(".since")) text(axis, since);
  text(refs["top-pending"], `top: ${count(waiting)}`);
  text(refs["top-rates"], `top: ${count(most)} a second`);
}

async function drain() {
  const { id } = node();
  await call("POST", nodePath(node(), "/drain"));
  await refetch();
  say(`${id} is being drained: no more reads, and maintenance once its pending writes are delivered.`);
}

async function makePrimary() {
  await call("POST", nodePath(node(), "/primary"));
  await refetch();
  say(`${node().id} is the primary.`);
}

async function vouch() {
  const { id, sync } = node();
  const sure = await ask({
    title: `Is the data of ${id} right?`,
    paragraphs: [`${sync.message}.`, "It would serve clients again, with the data that it has."],
    yes: "Yes, it is in sync",
    danger: true,
  });
  if (!sure) return;
  const { results } = await call("POST", nodePath(node(), "/in-sync"));
  results.forEach(putNode);
  say(`${id} serves clients again.`);
}

async function discard() {
  const { id, queue } = node();
  const sure = await ask({
    title: `Discard the queue of ${id}?`,
    paragraphs: [
      `${many(queue.pending, "write")} would be dropped for good. The node then lacks them, and is out of sync until it has another node's data.`,
      "A parked node then receives new writes again.",
    ],
    yes: "Discard",
    danger: true,
  });
  if (!sure) return;
  const { discarded } = await call("DELETE", `queues/${encodeURIComponent(id)}`);
  say(`${many(discarded, "write")} for ${id} dropped.`);
}

async function clone() {
  const from = refs["clone-from"].value;
  const { results } = await call("POST", nodePath(node(), `/clone?from=${encodeURIComponent(from)}`));
  results.forEach(putNode);
  say(`${node().id} is being filled with the data of ${nameOf(from)}.`);
}

async function filled() {
  const { id } = node();
  const sure = await ask({
    title: `Has all data been copied to ${id}?`,
    paragraphs: ["It becomes active and gets the writes since the copy began. With a clone-command, this happens automatically."],
    yes: "Yes, finish the clone",
  });
  if (!sure) return;
  const { results } = await call("POST", nodePath(node(), "/clone/done"));
  results.forEach(putNode);
  const { maintenance } = state.nodes.get(id);
  say(`${id} is active and ${maintenance ? "gets its writes when you end its maintenance" : "catches up"}.`);
}

async function giveUp() {
  const { id } = node();
  await call("DELETE", nodePath(node(), "/clone"));
  await refetch();
  say(`${id} stays inactive, and the source gets writes again.`);
}

async function setPriority() {
  const { results } = await call("PUT", nodePath(node()), { priority: Number(refs.priority.value) });
  results.forEach(putSettings);
  // With reads by priority, the order of the list may have changed.
  await refetch();
  say(`Priority set to ${node().priority}.`);
}

async function sync() {
  const from = refs["sync-from"].value.trim() || "1";
  show(refs["sync-error"], false);
  try {
    const { results } = await call("POST", nodePath(node(), `/sync?from=${encodeURIComponent(from)}`));
    say(`${many(results[0]?.pending ?? 0, "write")} will be sent to ${node().id}, ahead of new writes.`);
  } catch (error) {
    const fill = error.status === 410 ? ": deactivate this one, then fill it from another node" : "";
    text(refs["sync-error"], `${explain(error)}${fill}`);
    show(refs["sync-error"], true);
    refs["sync-from"].focus();
  }
}
