// Entry point of the admin panel: wires the other modules together.

import { onUnauthorized } from "./call.js";
import { complain } from "./dialogs.js";
import { make, one, show, text } from "./dom.js";
import { clock, count } from "./format.js";
import { prepareLists, renderDivergences, renderLetters, renderUpdates } from "./lists.js";
import { logIn, logInSometime, lookAround, prepareLogin } from "./login.js";
import { prepareNode, renderNode, showNode } from "./node.js";
import { prepareNodes, renderNodes } from "./nodes.js";
import { apply, condition, lookAtReadiness, lose, refetch, state } from "./state.js";
import { prepareStatus, renderStatus } from "./status.js";
import { follow, tryNow } from "./stream.js";

const READINESS_MS = 10_000;
const VIEWS = { nodes: renderNodes, status: renderStatus, "dead-letters": renderLetters, divergences: renderDivergences, updates: renderUpdates };

const view = () => (location.hash.slice(1) in VIEWS ? location.hash.slice(1) : "nodes");

// Render at most once per frame, and not at all while the page is hidden.
let due = false;
function render() {
  if (due) return;
  due = true;
  requestAnimationFrame(() => {
    due = false;
    renderFrame();
    VIEWS[view()]();
    renderNode();
  });
}

function renderFrame() {
  const link = one("#link");
  link.dataset.state = state.link;
  text(link, { live: "live", connecting: "connecting", lost: "connection lost" }[state.link]);
  document.body.classList.toggle("stale", state.link === "lost");
  // Show nothing before the first data arrives: zeros would be misleading.
  document.body.classList.toggle("blank", state.updatedAt === null);
  const bad = [...state.nodes.values()].filter((node) => condition(node).mood === "bad").length;
  const counts = { nodes: state.nodes.size, "dead-letters": state.letters.size, divergences: state.divergences.size + state.reads.size };
  for (const badge of document.querySelectorAll("[data-count]")) {
    const number = counts[badge.dataset.count];
    text(badge, badge.dataset.count === "nodes" || number ? count(number) : "");
    badge.classList.toggle("bad", badge.dataset.count !== "nodes" && number > 0);
  }
  const problem = state.link === "lost" ? "connection lost – " : bad ? `${bad} with problems – ` : "";
  document.title = `${problem}spawn-proxy ${state.host}`.trim();
  renderNotices();
}

function renderNotices() {
  const notices = [];
  if (state.linkError?.status === 401) notices.push("You are not logged in.");
  else if (state.link === "lost") notices.push(`Connection lost. Showing data from ${clock(new Date(state.updatedAt))}. Retrying. ${why()}`);
  else if (state.linkError) notices.push(`The event stream failed. Retrying. ${why()}`);
  for (const { name, detail } of state.link === "live" ? state.conditions : []) notices.push(`${name}: ${detail}`);
  const box = one("#notices");
  const shown = [...box.children].map((notice) => notice.textContent);
  if (shown.join("\n") !== notices.join("\n")) box.replaceChildren(...notices.map((notice) => make("p", "", notice)));
}

/** The proxy's own error message; empty for network errors. */
const why = () => (state.linkError?.status ? `${state.linkError.message}. ${state.linkError.info}` : "");

function route() {
  for (const name of Object.keys(VIEWS)) show(one(`#view-${name}`), name === view());
  for (const link of document.querySelectorAll("nav a")) {
    if (link.dataset.view === view()) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  render();
}

async function begin() {
  try {
    await refetch();
    await lookAtReadiness();
    state.host = (await lookAround()).Host ?? "";
    text(one("#host"), state.host);
  } catch (error) {
    complain(error);
  }
  render();
}

prepareNodes(showNode, render);
prepareNode();
prepareStatus(render);
prepareLists(render);
prepareLogin(() => {
  tryNow();
  render();
});
onUnauthorized(logIn);
addEventListener("hashchange", route);
document.addEventListener("done", render);
document.addEventListener("visibilitychange", () => document.hidden || (tryNow(), render()));
setInterval(() => {
  if (!document.hidden && state.link === "live") lookAtReadiness().then(render, () => {});
}, READINESS_MS);
route();
follow({
  received(events) {
    apply(events);
    if (events.some((event) => event.name === "begin")) begin();
    render();
  },
  lost(error) {
    lose(error);
    render();
  },
  unauthorized: logInSometime,
  isBusy: () => state.nodes.size > 0,
});
