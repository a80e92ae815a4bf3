// Authentication: a session cookie set by the proxy, or a bearer token that this page keeps in memory.

import { call, hasToken, read, request, useToken } from "./call.js";
import { explain, onPress, onSubmit, open } from "./dialogs.js";
import { one, parts, show, text } from "./dom.js";

const dialog = one("#login");
const form = one("form", dialog);
const button = one("#session");
const { refs } = parts(dialog);

let auth = { type: "guest", user: null };
let asking = null;
let loggedIn = () => {};
let changed = () => {};

/** Sets up login and logout. `onChange` is called after a login. */
export function prepareLogin(onChange) {
  changed = onChange;
  onSubmit(form, submit);
  onPress(button, () => (hasToken() || auth.user ? logOut() : logIn(null)));
}

/** Fetches the proxy's details and the current user from `/info`. */
export async function lookAround() {
  const info = await read(await request("GET", "info"));
  const service = info["Spawn Sync Service"] ?? info;
  auth = { type: "guest", user: null, ...(info.auth ?? service.auth) };
  renderSession();
  return service;
}

const byName = () => auth.type !== "guest";

function renderSession(needed = false) {
  text(one("#user"), auth.user ?? "");
  const here = hasToken() || auth.user;
  text(button, here ? (hasToken() ? "Forget the token" : "Log out") : "Log in");
  show(button, Boolean(here) || needed || byName());
}

/** Asks the user to log in; false if they cancel. Calls in the meantime wait for the same answer. */
export function logIn(refusal) {
  asking ??= askWho(refusal).finally(() => (asking = null));
  return asking;
}

/** Waits until somebody has logged in, however long that takes. */
export async function logInSometime(refusal) {
  const later = new Promise((resolve) => (loggedIn = resolve));
  if (!(await logIn(refusal))) await later;
  return true;
}

async function askWho(refusal) {
  await lookAround().catch(() => {});
  renderSession(true);
  show(refs["by-name"], byName());
  show(refs["by-token"], !byName());
  text(one("h2", dialog), byName() ? "Log in" : "A token is needed");
  const why = byName() ? "This proxy requires a login." : "Changes require the proxy's API token.";
  text(refs.why, refusal && hasToken() ? "The token was refused." : why);
  // Forget a token that was refused.
  if (refusal) useToken(null);
  form.reset();
  show(one(".error", form), false);
  // Clear the result of an earlier login.
  dialog.returnValue = "";
  open(dialog);
  (byName() ? form.elements.username : form.elements.token).focus();
  return new Promise((resolve) => dialog.addEventListener("close", () => resolve(dialog.returnValue === "in"), { once: true }));
}

async function submit() {
  const error = one(".error", form);
  show(error, false);
  try {
    if (byName()) await sendPassword();
    else useToken(form.elements.token.value.trim());
  } catch (thrown) {
    text(error, thrown.status === 401 ? "Name or password is wrong." : explain(thrown));
    show(error, true);
    form.elements.password.value = "";
    form.elements.password.focus();
    return;
  }
  // Do not leave credentials in the form.
  form.reset();
  await lookAround().catch(() => {});
  renderSession();
  dialog.close("in");
  loggedIn();
  changed();
}

async function sendPassword() {
  const { username, password } = form.elements;
  await read(await request("POST", "login", { body: { username: username.value, password: password.value } }));
}

async function logOut() {
  if (hasToken()) {
    useToken(null);
    await lookAround();
    return;
  }
  await call("DELETE", "logout/cookie");
  // Reload to clear all data from the page.
  location.reload();
}
