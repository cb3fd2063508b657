// Starts the timeline. Data attributes expose what was drawn to tests.

function exposeAnomaly() {
  if (failing.length === 0) return;
  const { ops, shows } = failing[view.anomaly];
  Object.assign(figure.dataset, { highlighted: ops.map((op) => id[op]).join(" "), culprit: id[shows] });
}

// Each step of the drawing, in order, with what it depends on.
const steps = [
  [["paint"], readColors],
  [["selection", "anomaly", "plain"], arrangeLanes],
  [["anomaly", "paint"], claimHeight],
  [["selection", "anomaly", "plain", "range", "lane", "chosen", "at", "paint"], arrangeTimes],
  [["selection", "anomaly", "chosen", "paint"], updatePanel],
  [["anomaly"], exposeAnomaly],
];
figure.hidden = false;
figure.querySelector("[data-for=failing]").hidden = failing.length === 0;
for (const [topics, step] of steps) {
  on(topics, step);
  step();
}
fit();
draw();
new ResizeObserver(() => fit() && draw()).observe(canvas.parentElement);
// On a narrow screen, a link to a moment leads to its log line or to the timeline.
if (view.line !== undefined && view.pane === "log-pane") document.getElementById("log-pane").scrollIntoView({ block: "nearest" });
else if (view.zoom || state.chosen >= 0) figure.scrollIntoView({ block: "nearest" });

Object.assign(figure.dataset, {
  lanes: clientLanes.length, operations: total, failing: failing.length, faults: bandKinds.length, leaders: groups.length,
  points: columns.point.filter((point) => point >= 0).length, bands: bands.length, nodes: source.nodeLanes.length,
});
figure.dataset.ready = "yes";
