// Starts the timeline. Data attributes expose what was drawn to tests.

// Shows what the address names, or else the first counterexample, or else the whole run.
function start() {
  const { zoom, chosen, selection } = state;
  view.isStarting = true;
  if (failing.length > 0) showPart(state.anomaly);
  else whole();
  const range = zoom ?? (selection.times && [Math.max(selection.times[0], 0), Math.min(selection.times[1], length)]);
  if (range) setRange(...range);
  else if (chosen >= 0) choose(chosen);
  if (chosen >= 0 && rowOf(chosen) >= 0) scrollTo(rowOf(chosen) * view.lane - (view.height - top()) / 2);
  if (range) announce(chosen >= 0 ? at[chosen] : view.from);
  view.isStarting = false;
  updatePanel();
}

figure.hidden = false;
readColors();
claimHeight();
figure.querySelector("[data-for=failing]").hidden = failing.length === 0;
start();
draw();
on(["address"], start);
new ResizeObserver(() => fit() && draw()).observe(canvas.parentElement);
// A link to a moment leads to it.
if (state.zoom || state.chosen >= 0) showTimeline();

Object.assign(figure.dataset, {
  lanes: clientLanes.length, operations: total, failing: failing.length, faults: bandKinds.length, leaders: groups.length,
  points: columns.point.filter((point) => point >= 0).length, bands: bands.length, nodes: source.nodeLanes.length,
});
figure.dataset.ready = "yes";
