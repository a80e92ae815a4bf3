// The status view: each node, each proxy and Redis, as `spawn-proxy status` prints them.

import { read, request } from "./call.js";
import { onPress } from "./dialogs.js";
import { attribute, copy, keyed, make, one, text } from "./dom.js";
import { isDangerous, labelOf, makeRepair, overrulesOthers } from "./repairs.js";

const EVERY_MS = 2000;
const views = new Map();
let status = { advice: "", parts: [] };

/** Fetches the status while it is shown, also without the event stream, which ends when no proxy leads. */
export function prepareStatus(render) {
  const look = async () => {
    if (document.hidden || location.hash !== "#status") return;
    const unknown = (error) => ({ can_lose_a_machine: false, advice: `The status is not known: ${error.message}`, parts: [] });
    status = await request("GET", "status", { signal: AbortSignal.timeout(EVERY_MS) }).then(read).catch(unknown);
    render();
  };
  addEventListener("hashchange", look);
  setInterval(look, EVERY_MS);
  look();
}

export function renderStatus() {
  const healthy = isHealthy(status);
  text(one("#advice"), healthy ? `All nodes serve clients and keep up. ${status.advice}` : status.advice);
  one("#advice").classList.toggle("good", healthy);
  one("#advice").classList.toggle("bad", !healthy && status.can_lose_a_machine === false);
  keyed(one("#part-rows"), views, status.parts, (part) => status.parts.indexOf(part), () => copy("t-part"), update);
}

/** A single proxy can never spare its machine. That is how it was set up, and no fault. */
function isHealthy({ parts, can_lose_a_machine }) {
  const isAlone = parts.some((part) => part.state === "alone");
  const hasNodes = parts.some((part) => part.kind === "node");
  return hasNodes && parts.every((part) => part.ok) && (isAlone || can_lose_a_machine);
}

function update(view, { kind, name, node_name, ok, state, summary, advice }) {
  const { refs } = view;
  text(refs.name, `${kind} ${node_name ?? name}`);
  text(refs.address, node_name ? name : "");
  text(refs.state, state);
  attribute(refs.state, "data-mood", ok ? "good" : "bad");
  text(refs.summary, summary);

  // A button that is replaced loses the focus, and a click that has begun.
  const shown = JSON.stringify(advice.map(({ text, repair }) => [text, repair, repair && labelOf(repair), repair && overrulesOthers(repair)]));
  if (view.shown !== shown) refs.advice.replaceChildren(...advice.map(choice));
  view.shown = shown;
}

function choice({ text, repair }) {
  if (!repair || !labelOf(repair)) return make("p", "", `${text}.`);

  const line = make("p", "", `${text}: `);
  if (overrulesOthers(repair)) {
    line.append(make("code", "", `spawn-proxy node replace ${repair.nodes.join(" ")} --with ${repair.with}`));
    return line;
  }

  const button = make("button", isDangerous(repair) ? "danger" : "", labelOf(repair));
  button.type = "button";
  button.dataset.repair = repair.action;
  onPress(button, () => makeRepair(repair));
  line.append(button);
  return line;
}
