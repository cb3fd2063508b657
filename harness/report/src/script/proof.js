// The Counterexample pane. The page has a section for each counterexample, and this shows the current one.

import { element, grouped } from "./dom.js";
import { showAnomaly } from "./moves.js";
import { on, state, view } from "./state.js";

const sections = /** @type {HTMLElement[]} */ ([...document.querySelectorAll("#proof > section")]);
const options = state.history.data.failing.map(({ title }, place) => new Option(`${place + 1}: ${title}`));
const picker = /** @type {HTMLSelectElement} */ (element("select", "", ...options));

/** Says how many counterexamples the page has, and how many anomalies there are if those are more. */
export function countText() {
  const { failing, anomaliesCount } = state.history.data;
  return anomaliesCount > failing.length ? `${failing.length} shown, ${grouped(anomaliesCount)} in all` : String(failing.length);
}

function draw() {
  sections.forEach((section, place) => (section.hidden = place !== view.anomaly));
  picker.selectedIndex = view.anomaly;
}

if (sections.length > 1) {
  picker.addEventListener("change", () => showAnomaly(picker.selectedIndex));
  sections[0].before(element("label", "bar", "anomaly", picker, `of ${countText()}`));
  on(["anomaly"], draw);
  draw();
}
