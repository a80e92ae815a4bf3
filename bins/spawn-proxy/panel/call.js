// API client. Credentials are the browser's cookie, or a token that is held only in this module.

// The page may be served under a prefix.
const base = new URL("../", import.meta.url);

let token = null;
let login = null;

/** An error response from the API. */
export class Refusal extends Error {
  constructor(status, data, retryAfter = null) {
    super(data.message || `The proxy responded with ${status}`);
    this.status = status;
    this.info = data.info || "";
    this.data = data;
    this.retryAfter = retryAfter;
  }
}

/** Uses a bearer token from now on; `null` for none. */
export function useToken(value) {
  token = value;
}

export const hasToken = () => token !== null;

/** Sets the handler for 401: an async function that resolves to true if the call should be retried. */
export function onUnauthorized(handler) {
  login = handler;
}

/** Sends a request without reading the response body. */
export function request(method, path, { body, signal } = {}) {
  const headers = { Accept: "application/json" };
  if (token !== null) headers.Authorization = `Bearer ${token}`;
  if (body !== undefined) headers["Content-Type"] = "application/json";
  const sent = body === undefined ? undefined : JSON.stringify(body);
  return fetch(new URL(path, base), { method, headers, body: sent, signal, cache: "no-store", redirect: "error" });
}

/** Unwraps the data of a response. Throws a `Refusal` unless the status is 2xx. */
export async function read(answer) {
  const json = await answer.json().catch(() => ({}));
  const data = json.data ?? json;
  if (!answer.ok) throw new Refusal(answer.status, data, Number(answer.headers.get("Retry-After")) || null);
  return data;
}

/** Calls the API, logging in if needed, and returns the response data. */
export async function call(method, path, body) {
  for (;;) {
    const answer = await request(method, path, { body });
    if (answer.status !== 401) return read(answer);
    const refusal = await read(answer).catch((error) => error);
    if (!(await login?.(refusal))) throw refusal;
  }
}

/** The path of a node, with `more` appended. */
export function nodePath(node, more = "") {
  const host = node.host.includes(":") ? `[${node.host}]` : node.host;
  return `nodes/${encodeURIComponent(host)}/${node.port}${more}`;
}

/** The path of a dead letter, with `more` appended. */
export function letterPath(letter, more = "") {
  return `dead-letters/${encodeURIComponent(letter.node)}/${letter.sequence}${more}`;
}
