// Confirmation dialogs, toasts, and buttons with a busy state.

import { make, one, show, text } from "./dom.js";

const TOAST_MS = 6_000;

/** Opens a dialog; its buttons of class `close` close it. */
export function open(dialog) {
  if (!dialog.dataset.ready) {
    dialog.dataset.ready = "yes";
    for (const button of dialog.querySelectorAll("button.close")) button.addEventListener("click", () => dialog.close());
  }
  if (!dialog.open) dialog.showModal();
}

/** Asks for confirmation; true for yes. Escape means no, and with `danger` the no button has the focus. */
export function ask({ title, paragraphs, list = [], yes, no = "Cancel", danger = false }) {
  const dialog = one("#ask");
  text(one("#ask-title"), title);
  const items = make("ul");
  items.append(...list.map((item) => make("li", "", item)));
  one("#ask-text").replaceChildren(...paragraphs.map((paragraph) => make("p", "", paragraph)), ...(list.length ? [items] : []));
  const [yesButton, noButton] = [one("#ask-yes"), one("#ask-no")];
  text(yesButton, yes);
  text(noButton, no);
  yesButton.className = danger ? "danger" : "primary";
  show(yesButton, yes !== "");
  open(dialog);
  (danger || !yes ? noButton : yesButton).focus();
  return new Promise((resolve) => {
    const said = () => finish(true);
    // Ignore a late close event from the previous question.
    const closed = () => dialog.open || finish(false);
    function finish(answer) {
      yesButton.removeEventListener("click", said);
      dialog.removeEventListener("close", closed);
      dialog.close();
      resolve(answer);
    }
    yesButton.addEventListener("click", said);
    dialog.addEventListener("close", closed);
  });
}

/** Shows a success message in the open dialog, or else as a toast. */
export function say(message) {
  tell(message, "");
}

/** Shows an error, with the proxy's advice. */
export function complain(error) {
  tell(explain(error), "bad");
}

/** An error in a sentence or two. */
export function explain(error) {
  if (error instanceof TypeError) return "The proxy cannot be reached. It is not known whether anything changed.";
  return error.info ? `${error.message}. ${error.info}` : error.message;
}

function tell(message, mood) {
  const inside = [...document.querySelectorAll("dialog[open]")].at(-1)?.querySelector(".said");
  if (inside) {
    inside.className = `said ${mood}`;
    text(inside, message);
    show(inside, true);
    return;
  }
  const toast = make("p", mood, message);
  const dismiss = make("button", "quiet", "✕");
  dismiss.type = "button";
  dismiss.setAttribute("aria-label", "Dismiss");
  dismiss.addEventListener("click", () => toast.remove());
  toast.append(dismiss);
  const toasts = one("#toasts");
  toasts.append(toast);
  while (toasts.childElementCount > 4) toasts.firstElementChild.remove();
  // Errors stay until they are dismissed.
  if (!mood) setTimeout(() => toast.remove(), TOAST_MS);
}

/** Runs `work` on a click, one run at a time, and shows errors. The button keeps the focus meanwhile. */
export function onPress(button, work) {
  button.addEventListener("click", () => busy(button, work));
}

/** The same for a form. */
export function onSubmit(form, work) {
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    busy(form.querySelector("button:not([type=button])"), work);
  });
}

async function busy(button, work) {
  if (button.getAttribute("aria-busy") === "true" || button.getAttribute("aria-disabled") === "true") return;
  button.setAttribute("aria-busy", "true");
  try {
    await work();
  } catch (error) {
    complain(error);
  } finally {
    button.removeAttribute("aria-busy");
    document.dispatchEvent(new Event("done"));
  }
}
