// Small helpers for building the page. Content is always set as text, never as markup.

/** @param {string} id */
export function byId(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no element ${id}`);
  return found;
}

/** @param {string} id */
export function inputById(id) {
  return /** @type {HTMLInputElement} */ (byId(id));
}

/**
 * Parses the JSON that the page embeds.
 * @param {string} id
 * @returns {unknown}
 */
export function embedded(id) {
  return JSON.parse(byId(id).textContent ?? "");
}

/**
 * @param {string} name
 * @param {string} className
 * @param {...(string | Node)} content
 */
export function element(name, className, ...content) {
  const made = document.createElement(name);
  if (className) made.className = className;
  made.append(...content);
  return made;
}

/**
 * @param {string} label
 * @param {() => void} action
 * @param {string} [className] `link` makes it look like one.
 */
export function button(label, action, className = "") {
  const made = element("button", className, label);
  made.setAttribute("type", "button");
  made.addEventListener("click", action);
  return made;
}

/**
 * A button that shows whether it is on.
 * @param {string} label
 * @param {boolean} isOn
 * @param {() => void} action
 */
export function toggle(label, isOn, action) {
  const made = button(label, action);
  made.setAttribute("aria-pressed", String(isOn));
  return made;
}

/**
 * Redraws the content of an element. If one of its buttons has the focus, its successor gets it.
 * @param {Element} parent
 * @param {...(string | Node)} content
 */
export function refill(parent, ...content) {
  const before = [...parent.querySelectorAll("button")];
  const place = before.findIndex((each) => each === document.activeElement);
  parent.replaceChildren(...content);
  if (place < 0) return;
  // Buttons may have been added above it, so its label counts first.
  const after = [...parent.querySelectorAll("button")];
  const isSame = (/** @type {Element | undefined} */ each) => each?.textContent === before[place].textContent;
  const successor = isSame(after[place]) ? after[place] : (after.find(isSame) ?? after[place] ?? after.at(-1));
  successor?.focus({ preventScroll: true });
}

/**
 * Scrolls `box` just enough to show an element in it. Unlike `scrollIntoView`, it moves nothing else, so it opens no pane.
 * @param {Element} box
 * @param {Element | null} inside
 */
export function scrollWithin(box, inside) {
  if (!inside) return;
  const [frame, wanted] = [box.getBoundingClientRect(), inside.getBoundingClientRect()];
  box.scrollTop += Math.min(wanted.top - frame.top, Math.max(0, Math.ceil(wanted.bottom - frame.bottom)));
}

/**
 * Returns a colour of the current theme.
 * @param {string} name
 */
export function color(name) {
  return getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
}

/** @param {number} number */
export function grouped(number) {
  return Math.round(number).toLocaleString("en");
}

/**
 * @param {string} text
 * @param {number} charsMax
 */
export function shortened(text, charsMax) {
  return text.length > charsMax ? `${text.slice(0, Math.max(0, charsMax - 1))}…` : text;
}

/**
 * Returns the first index below `length` at which `test` holds, or `length`. It must hold from there on.
 * @param {number} length
 * @param {(index: number) => boolean} test
 */
export function firstWhere(length, test) {
  let low = 0;
  for (let high = length; low < high; ) {
    const middle = (low + high) >> 1;
    if (test(middle)) high = middle;
    else low = middle + 1;
  }
  return low;
}
