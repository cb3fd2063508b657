// The Counterexample and Cause panes. The page has both for each anomaly, and this shows those of the current one.

import { element, grouped } from "./dom.js";
import { showAnomaly } from "./moves.js";
import { on, state, view } from "./state.js";

const sections = /** @type {HTMLElement[]} */ ([...document.querySelectorAll("#proof > section")]);
const diagnosis = document.getElementById("diagnosis");
const templates = /** @type {HTMLTemplateElement[]} */ ([...document.querySelectorAll("template.cause")]);
/** The columns of each anomaly's cause. */
export const causes = [diagnosis, ...templates.map((template) => template.content)].map((parent) => [...(parent?.children ?? [])]);

/** Says how many counterexamples the page has, and how many anomalies there are if those are more. */
export function countText() {
  const { failing, anomaliesCount } = state.history.data;
  return anomaliesCount > failing.length ? `${failing.length} shown, ${grouped(anomaliesCount)} in all` : String(failing.length);
}

/** Returns a list from which the reader chooses the current anomaly. */
function picker() {
  const options = state.history.data.failing.map(({ title }, place) => new Option(`${place + 1}: ${title}`));
  const list = /** @type {HTMLSelectElement} */ (element("select", "", ...options));
  list.selectedIndex = view.anomaly;
  list.addEventListener("change", () => showAnomaly(list.selectedIndex));
  on(["anomaly"], () => (list.selectedIndex = view.anomaly));
  return element("label", "bar picker", "anomaly", list, `of ${countText()}`);
}

function draw() {
  sections.forEach((section, place) => (section.hidden = place !== view.anomaly));
  diagnosis?.replaceChildren(...(causes[view.anomaly] ?? []));
}

if (sections.length > 1) {
  sections[0].before(picker());
  diagnosis?.after(picker());
  on(["anomaly"], draw);
  draw();
}
