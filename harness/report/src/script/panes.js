// The tabs that choose among the panes, and the divider between the panes and the timeline.
//
// The panes lie side by side in a strip that shows one of them at a time. None is hidden, so whatever scrolls an element
// into view also opens its pane: an anchor, the browser's search, or the focus. The view follows the strip's position.

import { button, byId, element } from "./dom.js";
import { on, update, view } from "./state.js";

/** The limits of the timeline's share of the height, in percent. */
const [SHARE_MIN, SHARE_MAX] = [10, 85];
/** How far an arrow key moves the divider. */
const STEP_PX = 40;
/** The space below the content of a pane. */
const PADDING_PX = 16;

const explorer = byId("explorer");
const strip = byId("panes");
const divider = byId("divider");
const panes = /** @type {HTMLElement[]} */ ([...strip.children]);
const tabs = panes.map(tabOf);

/** A part of the page shows its pane only once it has started. */
const available = () => panes.filter((pane) => !pane.hidden);

/** @returns {HTMLElement | undefined} */
function current() {
  return available().find((pane) => pane.id === view.pane) ?? available()[0];
}

/** Returns the id of the pane that a page starts with. */
export function firstId() {
  return available()[0]?.id ?? "";
}

/**
 * Returns the id of the pane that contains an element, if any does.
 * @param {Element | null} inside
 */
export function paneOf(inside) {
  return panes.find((pane) => pane.contains(inside))?.id;
}

/** @param {number} place Its position among the tabs, from 0. */
export function focusTab(place) {
  const pane = available()[place];
  if (!pane) return;
  update({ pane: pane.id });
  tabs[panes.indexOf(pane)].focus();
}

/** Makes sure that the reader sees the timeline. */
export function showTimeline() {
  update({ enlarged: false });
  document.getElementById("picture")?.scrollIntoView({ block: "nearest" });
}

/** @param {HTMLElement} pane */
function tabOf(pane) {
  const tab = button(pane.dataset.tab ?? "", () => update({ pane: pane.id }));
  Object.assign(tab, { id: `${pane.id}-tab`, role: "tab" });
  tab.setAttribute("aria-controls", pane.id);
  Object.assign(pane, { role: "tabpanel", tabIndex: 0 });
  pane.setAttribute("aria-labelledby", tab.id);
  // The pane before it in the strip is not what the reader came from.
  pane.addEventListener("keydown", (event) => {
    if (event.key !== "Tab" || !event.shiftKey || event.target !== pane) return;
    event.preventDefault();
    tab.focus();
  });
  return tab;
}

/** Moves the strip to the open pane, and marks its tab. */
function align() {
  const open = current();
  panes.forEach((pane, index) => {
    Object.assign(tabs[index], { hidden: pane.hidden, tabIndex: pane === open ? 0 : -1, ariaSelected: String(pane === open) });
  });
  strip.scrollLeft = open?.offsetLeft ?? 0;
}

/** @param {KeyboardEvent} event */
function moveAmongTabs(event) {
  const count = available().length;
  const place = available().findIndex((pane) => pane === current());
  /** @type {Record<string, number>} */
  const places = { ArrowLeft: place + count - 1, ArrowRight: place + 1, Home: 0, End: count - 1 };
  if (event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
  if (event.key in places) focusTab(places[event.key] % count);
  else if (event.key === "Tab") current()?.focus();
  else return;
  event.preventDefault();
}

/** Asks the layout for the height of the first pane, so that the timeline can have the rest. */
function claimHeight() {
  const pane = available()[0];
  if (!pane?.lastElementChild) return;
  const bottom = pane.lastElementChild.getBoundingClientRect().bottom + pane.scrollTop;
  strip.style.setProperty("--wanted", `${Math.ceil(bottom - pane.getBoundingClientRect().top) + PADDING_PX}px`);
}

function drawDivision() {
  const { share, enlarged } = view;
  explorer.classList.toggle("enlarged", enlarged);
  byId("enlarge").ariaPressed = String(enlarged);
  explorer.classList.toggle("divided", share !== undefined);
  explorer.style.setProperty("--share", share === undefined ? null : String(limited(share)));
  divider.ariaValueNow = String(Math.round(limited(share ?? 50)));
}

/** @param {number} percent */
function limited(percent) {
  return Math.min(Math.max(percent, SHARE_MIN), SHARE_MAX);
}

/** @param {number} percent */
function setShare(percent) {
  update({ share: Math.round(10 * limited(percent)) / 10, enlarged: false });
}

/**
 * Returns the timeline's share if the divider moved down by some pixels. The layout may have limited the one that was set.
 * @param {number} pixels
 */
function shareAfter(pixels) {
  const above = byId("upper").offsetHeight;
  return (100 * (above + pixels)) / (above + strip.offsetHeight);
}

/** @param {PointerEvent} start */
function dragDivider(start) {
  const [share, perPixel] = [shareAfter(0), shareAfter(1) - shareAfter(0)];
  divider.setPointerCapture(start.pointerId);
  divider.onpointermove = (event) => setShare(share + perPixel * (event.clientY - start.clientY));
  divider.onlostpointercapture = () => (divider.onpointermove = null);
}

const list = Object.assign(element("div", "", ...tabs), { id: "tabs", role: "tablist", ariaLabel: "views" });
list.addEventListener("keydown", moveAmongTabs);
divider.before(list);
divider.addEventListener("pointerdown", dragDivider);
divider.addEventListener("keydown", (event) => {
  if (event.key !== "ArrowUp" && event.key !== "ArrowDown") return;
  event.preventDefault();
  setShare(shareAfter(event.key === "ArrowUp" ? -STEP_PX : STEP_PX));
});
byId("enlarge").addEventListener("click", () => update({ enlarged: !view.enlarged }));
strip.addEventListener("focusin", (event) => {
  const pane = paneOf(/** @type {Element} */ (event.target));
  if (pane && pane !== current()?.id) update({ pane });
});
strip.addEventListener("scroll", () => {
  const shown = available()[Math.round(strip.scrollLeft / strip.clientWidth)];
  if (shown && shown !== current()) update({ pane: shown.id });
});
on(["pane"], () => {
  align();
  // The keys must not go to a pane that is out of view, as they would after the Back button.
  const focused = paneOf(document.activeElement);
  if (focused && focused !== current()?.id) current()?.focus({ preventScroll: true });
});
on(["share", "enlarged"], drawDivision);
on(["paint"], claimHeight);
new ResizeObserver(align).observe(strip);
// The views show their panes later in this script, and a run in progress may gain one.
const watcher = new MutationObserver((changes) => {
  if (changes.every(({ target, oldValue }) => /** @type {HTMLElement} */ (target).hidden === (oldValue !== null))) return;
  align();
  claimHeight();
});
for (const pane of panes) watcher.observe(pane, { attributeFilter: ["hidden"], attributeOldValue: true });
byId("tab-bar").hidden = false;
align();
