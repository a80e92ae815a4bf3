// The status view: each node, each proxy and Redis, as `spawn-proxy status` prints them.

import { read, request } from "./call.js";
import { attribute, copy, keyed, one, text } from "./dom.js";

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
  text(one("#advice"), status.advice);
  one("#advice").classList.toggle("bad", status.can_lose_a_machine === false);
  keyed(one("#part-rows"), views, status.parts, (part) => status.parts.indexOf(part), () => copy("t-part"), update);
}

function update({ refs }, { kind, name, ok, state, detail }) {
  text(refs.name, `${kind} ${name}`);
  text(refs.state, state);
  attribute(refs.state, "data-mood", ok ? "good" : "bad");
  text(refs.detail, detail);
}
