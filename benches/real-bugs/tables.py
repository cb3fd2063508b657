"""Prints results as Markdown tables."""

from manifest import Bug, Hunt
from results import Results
from scoring import Benchmark, hunt_trials, total
from trials import Trial


def print_bugs(benchmark: Benchmark, bugs: list[Bug]) -> None:
    """Rows without a control are listed apart, because nothing confirms their hits."""
    groups = {
        "Used in development": [bug for bug in bugs if bug.control and not bug.held_out],
        "Held out": [bug for bug in bugs if bug.control and bug.held_out],
        "Without a control": [bug for bug in bugs if not bug.control],
    }
    for title, selected in groups.items():
        if not selected:
            continue
        counts = benchmark.is_found if selected[0].control else benchmark.is_shown
        is_measured = any(benchmark.results.get(trial) for bug in selected for trial in benchmark.searches(bug))
        score = f"{sum(map(counts, selected))} of {len(selected)}" if is_measured else "not yet measured"
        print(f"{title}: {score}\n")
        rows = [bug_row(benchmark, bug) for bug in selected]
        print_table(["Bug", "Release", "Seconds to a hit", "Control", "Random faults"], rows)


def bug_row(benchmark: Benchmark, bug: Bug) -> list[str]:
    def time(trial: Trial) -> str:
        seconds = benchmark.hit_time(trial)
        return "not run" if not benchmark.results.get(trial) else "missed" if seconds is None else str(seconds)

    control, baseline = bug.control.release if bug.control else "", benchmark.baseline(bug)
    if trial := benchmark.control(bug):
        result = benchmark.results.get(trial)
        outcome = "not run" if not result else "has it too" if result.hit else "tested too little"
        control += f": {'lacks it' if benchmark.control_passes(bug) else outcome}"
    times = ", ".join(map(time, benchmark.searches(bug)))
    return [f"[{bug.title}]({bug.report})", bug.buggy.release, times, control, time(baseline) if baseline else ""]


def print_hunts(results: Results, hunts: list[Hunt], seconds: int) -> None:
    rows = []
    for hunt in hunts:
        it = total([result for trial in hunt_trials(hunt, seconds) if (result := results.get(trial))])
        tested = [f"{it.runs} runs ({it.weak_runs} weak)"] if it.runs else []
        tested += [f"{it.states:,} states"] if it.states else []
        outcome = "; ".join([*it.failures, *it.errors]) or ("passed" if tested else "not run")
        rows.append([hunt.install.release, hunt.setting, f"{it.seconds / 60:.0f}", ", ".join(tested), outcome])
    if rows:
        print_table(["Release", "Setting", "Minutes", "Tested", "Failures"], rows)


def print_table(header: list[str], rows: list[list[str]]) -> None:
    for row in [header, ["---"] * len(header), *rows]:
        cells = [" ".join(cell.replace("|", "\\|").replace("<", "&lt;").split()) for cell in row]
        print(f"| {' | '.join(cells)} |")
    print()
