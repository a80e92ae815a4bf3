// Dead letters, divergences and writes.

import { call, letterPath } from "./call.js";
import { ask, onPress, onSubmit, open, say } from "./dialogs.js";
import { attribute, copy, keyed, make, one, parts, show, text } from "./dom.js";
import { bytes, count, many, plainly, when } from "./format.js";
import { letterKey, readKey, state } from "./state.js";

/** Maximum rows per list: nobody reads more, and the page stays fast. */
const ROWS = 200;
const letterViews = new Map();
const divergenceViews = new Map();
const readViews = new Map();
const updateViews = new Map();
const filter = one("#letters-of");

export function prepareLists(render) {
  filter.addEventListener("change", render);
  onPress(one("#retry-all"), retryAll);
  onPress(one("#drop-all"), dropAll);
  const form = one("#find-update");
  onSubmit(form, () => showUpdate(Number(form.elements.sequence.value)));
  const comparison = one("#compare");
  onSubmit(comparison, () => compare(comparison.elements.path.value));
}

function lettersShown() {
  const all = [...state.letters.values()].filter((letter) => !filter.value || letter.node === filter.value);
  return all.sort((a, b) => a.sequence - b.sequence || a.node.localeCompare(b.node));
}

function more(element, all, noun) {
  show(element, all.length > ROWS);
  text(element, `The first ${ROWS} of ${count(all.length)} ${noun} are shown.`);
}

export function renderLetters() {
  const names = new Set([...state.letters.values()].map((letter) => letter.node));
  if (filter.value) names.add(filter.value);
  const options = ["", ...[...names].sort()];
  if (options.join() !== [...filter.options].map((option) => option.value).join()) {
    const chosen = filter.value;
    filter.replaceChildren(...options.map((name) => new Option(name || "all", name, false, name === chosen)));
  }
  const letters = lettersShown();
  keyed(one("#letter-rows"), letterViews, letters.slice(0, ROWS), letterKey, buildLetter, updateLetter);
  show(one("#no-letters"), letters.length === 0 && state.listed);
  more(one("#more-letters"), letters, "dead letters");
  for (const button of [one("#retry-all"), one("#drop-all")]) show(button, letters.length > 0);
}

function buildLetter(letter) {
  const view = copy("t-letter");
  const key = letterKey(letter);
  const current = () => state.letters.get(key) ?? letter;
  attribute(view.refs.retry, "aria-label", `Retry write ${letter.sequence} on ${letter.node}`);
  attribute(view.refs.drop, "aria-label", `Delete write ${letter.sequence} of ${letter.node}`);
  onPress(view.refs.retry, () => retry(current()));
  onPress(view.refs.drop, () => drop(current()));
  onPress(view.refs.sequence, () => showUpdate(letter.sequence));
  return view;
}

function updateLetter({ refs }, letter) {
  title(refs, letter);
  text(refs.node, letter.node);
  attribute(refs.node, "title", letter.node);
  text(refs.why, plainly(letter.error, letter.node));
  attribute(refs.why, "title", letter.error);
  text(refs.attempts, letter.attempts);
  text(refs.since, letter.since ? when(letter.since) : "");
}

/** Number, method and path of a write. */
function title(refs, { sequence, method, path }) {
  text(refs.sequence, `#${sequence}`);
  text(refs.path, `${method} ${path}`);
  attribute(refs.path, "title", `${method} ${path}`);
}

/** Whether a refused retry is possible out of order. Nodes that are inactive or being copied refuse with 409, too. */
const canReorder = ({ info }) => Boolean(info?.includes("reorder=true"));

async function retry(letter) {
  try {
    await call("POST", letterPath(letter, "/retry"));
  } catch (error) {
    if (!canReorder(error)) throw error;
    const sure = await ask({
      title: `Send write ${letter.sequence} out of order?`,
      paragraphs: [`${error.message}. ${error.info}`, "Sent now, the older write may undo the newer one on that node."],
      yes: "Send it anyway",
      danger: true,
    });
    if (!sure) return;
    await call("POST", letterPath(letter, "/retry?reorder=true"));
  }
  state.letters.delete(letterKey(letter));
  say(`Write ${letter.sequence} is back in the queue of ${letter.node}.`);
}

async function drop(letter) {
  const sure = await ask({
    title: `Delete write ${letter.sequence} of ${letter.node}?`,
    paragraphs: ["It will not be retried: the node will never get it."],
    yes: "Delete",
    danger: true,
  });
  if (!sure) return;
  await call("DELETE", letterPath(letter));
  state.letters.delete(letterKey(letter));
  say(`Write ${letter.sequence} of ${letter.node} is deleted.`);
}

const ofNode = (more = "") => {
  const query = new URLSearchParams(filter.value ? { node: filter.value } : {});
  if (more) query.set(more, "true");
  return query.size ? `?${query}` : "";
};

async function retryAll() {
  const done = await call("POST", `dead-letters/retry${ofNode()}`);
  const { refused } = done;
  let back = done.results.length;
  if (refused.length) {
    const again = refused.some(canReorder);
    const sure = await ask({
      title: `${many(back, "write")} put back, ${count(refused.length)} refused`,
      paragraphs: again ? ["Sent out of order, an older write may undo a newer one on its node."] : [],
      list: refused.slice(0, 20).map(({ node, sequence, message }) => `#${sequence} of ${node}: ${message}`),
      yes: again ? "Send the refused ones anyway" : "",
      no: again ? "Leave them" : "Close",
      danger: true,
    });
    if (sure) back += (await call("POST", `dead-letters/retry${ofNode("reorder")}`)).results.length;
  }
  say(`${many(back, "write")} put back into ${back === 1 ? "its queue" : "their queues"}.`);
}

async function dropAll() {
  const letters = lettersShown();
  const sure = await ask({
    title: `Delete ${many(letters.length, "dead letter")}${filter.value ? ` of ${filter.value}` : ""}?`,
    paragraphs: ["They will not be retried: the nodes will never get them."],
    yes: `Delete ${count(letters.length)}`,
    danger: true,
  });
  if (!sure) return;
  const { discarded } = await call("DELETE", `dead-letters${ofNode()}`);
  say(`${many(discarded, "dead letter")} deleted.`);
}

export function renderDivergences() {
  const all = [...state.divergences.values()].sort((a, b) => b.sequence - a.sequence);
  keyed(one("#divergence-rows"), divergenceViews, all.slice(0, ROWS), (it) => it.sequence, buildListed("t-divergence"), ({ refs }, it) => {
    title(refs, it);
    chips(refs.answers, Object.entries(it.answers).map(([node, status]) => [`${node} ${status}`, status < 400 ? "good" : "bad"]));
  });
  show(one("#no-divergences"), all.length === 0 && state.listed);
  more(one("#more-divergences"), all, "divergences");
  renderReads();
}

function renderReads() {
  const all = [...state.reads.values()].sort((a, b) => b.last.localeCompare(a.last));
  keyed(one("#read-rows"), readViews, all, readKey, () => copy("t-read"), ({ refs }, read) => {
    text(refs.path, readKey(read));
    attribute(refs.path, "title", readKey(read));
    text(refs.times, many(read.times, "time"));
    text(refs.last, when(read.last));
    chips(refs.answers, Object.entries(read.answers).map(([node, answer]) => [`${node} ${brief(answer)}`, "busy"]));
  });
  show(one("#no-reads"), all.length === 0 && state.listed);
}

/** Summarizes an answer. Equal summaries mean equal answers, except for `reads.verify-headers`. */
const brief = ({ status, bytes: size, sha256 }) => `${status}, ${bytes(size)}, ${sha256.slice(0, 8)}`;

/** Sends the same read to all nodes, and shows how each answered. */
async function compare(path) {
  const { equal, results } = await call("POST", "verify", { path });
  const verdicts = new Map([[true, "The responses are equal"], [false, "The responses differ"]]);
  await ask({
    title: verdicts.get(equal) ?? "Fewer than two responses to compare",
    paragraphs: [`GET ${path}`],
    list: results.map((row) => `${row.node}: ${row.error ? plainly(row.error, row.node) : brief(row)}${row.behind ? " (behind, not compared)" : ""}`),
    yes: "",
    no: "Close",
  });
}

export function renderUpdates() {
  const all = [...state.updates.values()].sort((a, b) => b.sequence - a.sequence);
  keyed(one("#update-rows"), updateViews, all, (it) => it.sequence, buildListed("t-update"), ({ refs }, it) => {
    title(refs, it);
    text(refs.bytes, bytes(it.bytes));
    text(refs.received, it.received ? when(it.received) : "");
    const states = new Map();
    for (const { state } of Object.values(it.nodes)) states.set(state, (states.get(state) ?? 0) + 1);
    chips(refs.fates, [...states].map(([name, nodes]) => [`${name} ${nodes}`, MOODS[name]]));
  });
  show(one("#no-updates"), all.length === 0 && state.listed);
}

const MOODS = { delivered: "good", pending: "busy", dead: "bad", rejected: "bad", discarded: "calm" };

function buildListed(template) {
  return (item) => {
    const view = copy(template);
    onPress(view.refs.sequence, () => showUpdate(item.sequence));
    return view;
  };
}

function chips(list, items) {
  if (list.dataset.shown === JSON.stringify(items)) return;
  list.dataset.shown = JSON.stringify(items);
  list.replaceChildren(...items.map(([words, mood]) => {
    const chip = make("li", "chip", words);
    chip.dataset.mood = mood;
    return chip;
  }));
}

/** Shows the state of a write on each node. */
async function showUpdate(sequence) {
  const { results } = await call("GET", `updates/${sequence}`);
  const [update] = results;
  const dialog = one("#update");
  const { refs } = parts(dialog);
  text(one("h2", dialog), `Write ${update.sequence}`);
  text(refs.path, `${update.method} ${update.path}`);
  text(refs.received, update.received ? when(update.received) : "");
  text(refs.bytes, bytes(update.bytes));
  text(refs.key, update.id);
  refs.fates.replaceChildren(...Object.entries(update.nodes).map(([node, fate]) => {
    const item = make("li");
    const badge = make("span", "badge", fate.state);
    badge.dataset.mood = MOODS[fate.state];
    const status = fate.status === null ? "" : `, responded with ${fate.status}`;
    item.append(make("b", "", node), badge, make("span", "sub", `${many(fate.attempts, "attempt")}${status}`));
    if (fate.error) item.append(make("span", "why", plainly(fate.error, node)));
    return item;
  }));
  open(dialog);
}
