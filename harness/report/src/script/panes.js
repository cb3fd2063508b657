// The tabs that choose among the panes, and the divider between the panes and the timeline.
//
// The panes lie side by side in a strip that shows one of them at a time. None is hidden, so whatever scrolls an element
// into view also opens its pane: an anchor, the browser's search, or the focus. The tabs follow the strip's position.

import { button, byId, element } from "./dom.js";

/** The limits of the timeline's share of the height, in percent. */
const [SHARE_MIN, SHARE_MAX] = [10, 85];
/** How far an arrow key moves the divider. */
const STEP_PX = 40;

const explorer = byId("explorer");
const strip = byId("panes");
const divider = byId("divider");
const panes = /** @type {HTMLElement[]} */ ([...strip.children]);
const tabs = panes.map(tabOf);
/** @type {HTMLElement | undefined} The pane that was opened last. A view shows its pane only once it has started. */
let opened;

const available = () => panes.filter((pane) => !pane.hidden);

/** @returns {HTMLElement | undefined} */
function current() {
  return opened && !opened.hidden ? opened : available()[0];
}

/** Returns the id of the open pane. */
export function openId() {
  return current()?.id ?? "";
}

/** Returns the id of the pane that a page starts with. */
export function firstId() {
  return available()[0]?.id ?? "";
}

/**
 * Opens the pane that contains an element, if any does.
 * @param {Element | null} inside
 */
export function openPane(inside) {
  const pane = panes.find((each) => each.contains(inside));
  if (!pane) return;
  const isNew = pane !== opened;
  opened = pane;
  align();
  if (isNew) dispatchEvent(new Event("pane-opened"));
}

/** @param {number} place Its position among the tabs, from 0. */
export function focusTab(place) {
  const pane = available()[place];
  if (!pane) return;
  openPane(pane);
  tabs[panes.indexOf(pane)].focus();
}

/**
 * Lets the panes take the timeline's place, or brings it back.
 * @param {boolean} isEnlarged
 */
export function enlarge(isEnlarged) {
  explorer.classList.toggle("enlarged", isEnlarged);
  byId("enlarge").setAttribute("aria-pressed", String(isEnlarged));
}

/** Makes sure that the reader sees the timeline. */
export function showTimeline() {
  enlarge(false);
  document.getElementById("picture")?.scrollIntoView({ block: "nearest" });
}

/** @param {HTMLElement} pane */
function tabOf(pane) {
  const tab = button(pane.dataset.tab ?? "", () => openPane(pane));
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

/** @param {number} percent */
function setShare(percent) {
  const share = Math.min(Math.max(percent, SHARE_MIN), SHARE_MAX);
  enlarge(false);
  explorer.classList.add("divided");
  explorer.style.setProperty("--share", String(share));
  divider.ariaValueNow = String(Math.round(share));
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

function openAnchor() {
  const target = document.getElementById(location.hash.slice(1));
  if (target && document.getElementById("picture")?.contains(target)) showTimeline();
  openPane(target);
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
byId("enlarge").addEventListener("click", () => enlarge(!explorer.classList.contains("enlarged")));
strip.addEventListener("focusin", (event) => openPane(/** @type {Element} */ (event.target)));
strip.addEventListener("scroll", () => {
  const shown = available()[Math.round(strip.scrollLeft / strip.clientWidth)];
  if (shown && shown !== current()) openPane(shown);
});
addEventListener("hashchange", openAnchor);
new ResizeObserver(align).observe(strip);
// The views show their panes later in this script, and a run in progress may gain one.
const watcher = new MutationObserver((changes) => {
  if (changes.some(({ target, oldValue }) => /** @type {HTMLElement} */ (target).hidden !== (oldValue !== null))) align();
});
for (const pane of panes) watcher.observe(pane, { attributeFilter: ["hidden"], attributeOldValue: true });
byId("tab-bar").hidden = false;
openAnchor();
align();
