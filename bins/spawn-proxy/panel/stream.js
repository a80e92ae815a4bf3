// Follows the API's event stream while the page is open. Uses `fetch`, not EventSource, because it
// reports why a stream was refused, can send a token, and lets us detect a silent connection.

import { Refusal, read, request } from "./call.js";

// With nodes, an event arrives every second; without any, a heartbeat every 15 s.
const SILENCE = { busy: 8_000, idle: 25_000 };
const FIRST_PAUSE = 500;
const LAST_PAUSE = 5_000;
const LONGEST_EVENT = 4 * 1024 * 1024;

let wake = () => {};
const pause = (ms) =>
  new Promise((resolve) => {
    const timer = setTimeout(resolve, ms);
    wake = () => (clearTimeout(timer), resolve());
  });
addEventListener("online", () => wake());

/** Reconnects now, skipping the rest of the back-off. */
export const tryNow = () => wake();

/**
 * Follows the stream forever. `received(events)` gets each batch, and `lost(error)` why it ended.
 * `unauthorized(refusal)` is awaited on a 401. `isBusy()` says whether to expect an event every second.
 */
export async function follow({ received, lost, unauthorized, isBusy }) {
  for (let wait = FIRST_PAUSE; ; wait = Math.min(wait * 2, LAST_PAUSE)) {
    let error = new Error("The event stream ended");
    try {
      await listen((events) => {
        wait = FIRST_PAUSE;
        received(events);
      }, isBusy);
    } catch (thrown) {
      error = thrown;
    }
    lost(error);
    if (error instanceof Refusal && error.status === 401 && (await unauthorized(error))) continue;
    await pause(error.retryAfter ? error.retryAfter * 1000 : wait);
  }
}

async function listen(received, isBusy) {
  const silence = new AbortController();
  let timer;
  const reset = () => {
    clearTimeout(timer);
    const reason = new Error("The proxy has gone silent");
    timer = setTimeout(() => silence.abort(reason), isBusy() ? SILENCE.busy : SILENCE.idle);
  };
  try {
    reset();
    const answer = await request("GET", "events", { signal: silence.signal });
    if (!answer.ok) await read(answer);
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ""; ; ) {
      const { done, value } = await reader.read();
      if (done) return;
      const blocks = (rest + value).split("\n\n");
      rest = blocks.pop();
      if (rest.length > LONGEST_EVENT) throw new Error("An event is too large");
      received(blocks.map(parse).filter(Boolean));
      reset();
    }
  } finally {
    clearTimeout(timer);
    silence.abort();
  }
}

/** Parses one event; `null` for a comment. */
function parse(block) {
  const field = (name) => block.split("\n").find((line) => line.startsWith(`${name}: `))?.slice(name.length + 2);
  const [name, data] = [field("event"), field("data")];
  return name && data ? { name, data: JSON.parse(data) } : null;
}
