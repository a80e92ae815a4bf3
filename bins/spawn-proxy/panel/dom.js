// Minimal DOM helpers. Data is always inserted as text, never as markup.

export const one = (selector, root = document) => root.querySelector(selector);

/** Clones a template. Returns the element, its `refs` (`data-ref`) and its `curves` (`data-curve`). */
export function copy(template) {
  const element = one(`#${template}`).content.firstElementChild.cloneNode(true);
  return { element, ...parts(element) };
}

export function parts(element) {
  const refs = {};
  const curves = {};
  for (const part of element.querySelectorAll("[data-ref]")) refs[part.dataset.ref] = part;
  for (const part of element.querySelectorAll("[data-curve]")) curves[part.dataset.curve] = part;
  return { refs, curves };
}

/** An element with a class and a text. */
export function make(tag, className = "", content = "") {
  const element = document.createElement(tag);
  if (className) element.className = className;
  if (content) element.textContent = content;
  return element;
}

// The page is rendered every second, so these helpers touch the DOM only if a value has changed.
export function text(element, value) {
  if (element.textContent !== String(value)) element.textContent = value;
}

export function attribute(element, name, value) {
  if (element.getAttribute(name) !== String(value)) element.setAttribute(name, value);
}

export function show(element, shown) {
  if (element.hidden === shown) element.hidden = !shown;
}

/**
 * Reconciles the children of `parent` with `items`, in order. `views` caches the result of `build(item)`
 * by key; `update(view, item)` is called for each.
 */
export function keyed(parent, views, items, key, build, update) {
  const keys = new Set(items.map(key));
  for (const [name, view] of views) {
    if (keys.has(name)) continue;
    rescueFocus(view.element);
    view.element.remove();
    views.delete(name);
  }
  let place = parent.firstElementChild;
  for (const item of items) {
    const name = key(item);
    let view = views.get(name);
    if (!view) views.set(name, (view = build(item)));
    if (view.element === place) place = place.nextElementSibling;
    else parent.insertBefore(view.element, place);
    update(view, item);
  }
}

/** Moves the focus from a row that is removed to the next one, not to the top of the page. */
function rescueFocus(row) {
  if (!row.contains(document.activeElement)) return;
  const next = row.nextElementSibling ?? row.previousElementSibling;
  (next?.querySelector("button") ?? one("#main")).focus();
}
