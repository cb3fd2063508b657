"""Confirms that a ladder's schedule reaches all of its rungs on the buggy release."""

import shutil
from pathlib import Path

import sessions
import timelines
from ladders import Ladder, System
from packages import ROOT
from trials import TrialError

# Real processes are not deterministic.
TRIES = 5


def check(ladder: Ladder, system: System, work: Path, home: Path) -> bool:
    """Prints the counts of each try, and returns whether one of them climbed the ladder."""
    directory = home / "checks" / ladder.name
    shutil.rmtree(directory, ignore_errors=True)
    for seed in range(1, TRIES + 1):
        store = directory / f"try-{seed}"
        store.mkdir(parents=True)
        command = [str(home / "bin/ordeal"), "run", f"--schedule={ladder.schedule()}", *system.release.flags(work)]
        command += ["--json", f"--seed={seed}", f"--store={store}"]
        with (store / "stderr").open("w") as log:
            _, output = sessions.run(command, ROOT, system.release.environment(work), log)
        if b'"problems"' not in output:
            raise TrialError(f"{ladder.name} gave no result; see {store / 'stderr'}")
        (store / timelines.SUMMARY).write_bytes(output)
        timelines.capture(store, store / "captured")
        counts = ladder.count(timelines.read_captured(store / "captured"))
        outcome = "climbed" if all(counts) else f"missed {ladder.rungs[counts.index(0)].name!r}"
        print(f"{ladder.name}: try {seed} of {TRIES}: {outcome}, with the counts {counts}", flush=True)
        if all(counts):
            return True
    return False
