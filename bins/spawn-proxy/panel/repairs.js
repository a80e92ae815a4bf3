// The repairs that the status advises, as the calls that `spawn-proxy node` makes for them.

import { call, nodePath } from "./call.js";
import { ask, say } from "./dialogs.js";
import { idOf, nameOf, refetch, state } from "./state.js";

/** By action: the button's label, what to ask first, if anything, and the calls. `node` is a record of `/nodes`. */
const REPAIRS = {
  replace: {
    label: (repair) => `Overwrite with ${nameOf(repair.with)}`,
    warning: (repair) => `Its data is replaced with that of ${nameOf(repair.with)}. What only this node has is lost.`,
    async run(node, repair, parts) {
      // The clone itself deactivates a node that is out of sync.
      const isOutOfSync = node.sync || parts.some((part) => part.name === idOf(node) && part.state === "out-of-sync");
      if (node.active && !isOutOfSync) await call("PUT", nodePath(node, "?discard=true"), { active: false });
      await call("POST", nodePath(node, `/clone?from=${encodeURIComponent(repair.with)}`));
    },
  },
  resend: {
    label: () => "Resend the missed writes",
    async run(node, { from }) {
      // Outside maintenance, it would get new writes before the missed ones.
      if (!node.active) await call("PUT", nodePath(node), { active: true, maintenance: true });
      await call("POST", nodePath(node, `/sync?from=${from}&repeat=false`));
      await call("PUT", nodePath(node), { maintenance: false });
    },
  },
  retry: {
    label: () => "Retry the dead letters",
    async run(node) {
      const { refused = [] } = await call("POST", `dead-letters/retry?node=${encodeURIComponent(idOf(node))}`);
      if (refused.length > 0) throw new Error(`Write ${refused[0].sequence} cannot be retried: ${refused[0].message}`);
    },
  },
  "in-sync": {
    label: () => "Declare in sync",
    warning: () => "It would serve clients with the data that it has. Nothing is repaired.",
    async run(node) {
      if (!node.active) await call("PUT", nodePath(node), { active: true });
      await call("POST", nodePath(node, "/in-sync"));
    },
  },
  activate: {
    label: () => "Activate",
    run: (node) => call("PUT", nodePath(node), { active: true }),
  },
  "finish-clone": {
    label: () => "Finish the clone",
    warning: () => "Go on only if all data has been copied to it. It becomes active, and gets the writes since the copy began.",
    run: (node) => call("POST", nodePath(node, "/clone/done")),
  },
  "cancel-clone": {
    label: () => "Cancel the clone",
    warning: () => "It stays inactive, and its data may be incomplete.",
    run: (node) => call("DELETE", nodePath(node, "/clone")),
  },
  forget: {
    label: () => "Forget",
    warning: () => "The proxy forgets which writes it has, and its translations. If it returns, it counts as a new node.",
    run: (_, repair) => call("DELETE", `absent-nodes/${encodeURIComponent(repair.node)}`),
  },
};

/** No node serves during a part of this repair, so a page that may be closed halfway leaves it to the command. */
export function overrulesOthers(repair) {
  if (repair.action !== "replace") return false;
  const source = state.nodes.get(repair.with);
  return repair.nodes.length > 1 || !source?.active || source.sync !== null;
}

/** The label of a repair's button; `undefined` for one of a later release. */
export const labelOf = (repair) => REPAIRS[repair.action]?.label(repair);

export const isDangerous = (repair) => REPAIRS[repair.action].warning !== undefined;

/** Makes a repair, unless the operator declines or the proxy no longer advises it. */
export async function makeRepair(repair) {
  const { label, warning, run } = REPAIRS[repair.action];
  const id = repair.node ?? repair.nodes[0];
  const [name, action] = [nameOf(id), label(repair)];
  if (warning && !(await ask({ title: `${name}: ${action}?`, paragraphs: [warning(repair)], yes: action, danger: true }))) return;

  // The answer may have taken minutes.
  const [{ parts }, { results }] = await Promise.all([call("GET", "status"), call("GET", "nodes")]);
  const isSame = (advice) => JSON.stringify(advice.repair) === JSON.stringify(repair);
  if (overrulesOthers(repair) || !parts.some((part) => part.advice.some(isSame))) {
    throw new Error(`Nothing was changed, because the state of ${name} is no longer the one that was shown.`);
  }

  await run(results.find((record) => idOf(record) === id), repair, parts);
  await refetch();
  say(`${name}: "${action}" is accepted.`);
}
