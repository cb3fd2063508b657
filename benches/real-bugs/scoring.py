"""Derives the trials of a bug or a hunt, and scores them."""

import math
import shlex
from dataclasses import dataclass, replace

from manifest import Bug, Hunt
from packages import Release
from results import Results
from trials import Result, Trial

SEEDS = [1, 2, 3]
# If a control had the bug, it would miss it for this many times the slowest hit in about one case of fifty.
CONTROL_FACTOR = 5
# Even after quick hits, a control has several runs or recordings.
CONTROL_SECONDS_MIN = 120
# The flags that say what is tested. The baseline drops the others, which say how.
TARGET_FLAGS = ["--system", "--set", "--workload", "--consistency-models"]


@dataclass(frozen=True)
class Benchmark:
    results: Results
    seconds: int
    seeds: list[int]

    def searches(self, bug: Bug) -> list[Trial]:
        """Returns the trials that are needed, given the results so far, to tell whether most seeds hit."""
        trials = [replace(self.trial(bug, f"seed-{seed}", bug.buggy), seed=seed) for seed in self.seeds]
        # A bug that an earlier build found needs further seeds only if the first misses.
        if bug.found_before and not self.has_missed(trials[0]):
            return trials[:1]
        # A seed is left out for as long as those before it can still decide the row.
        hits_needed = len(trials) // 2 + 1
        misses_needed = len(trials) - hits_needed + 1
        for count in range(hits_needed, len(trials)):
            possible_hits = sum(not self.has_missed(trial) for trial in trials[:count])
            possible_misses = sum(self.hit_time(trial) is None for trial in trials[:count])
            if possible_hits >= hits_needed or possible_misses >= misses_needed:
                return trials[:count]
        return trials

    def control(self, bug: Bug) -> Trial | None:
        """Returns the control once all searches have ended. Without a hit it has nothing to confirm."""
        times = [time for trial in self.searches(bug) if (time := self.hit_time(trial)) is not None]
        if not (bug.control and times and all(map(self.results.get, self.searches(bug)))):
            return None
        seconds = min(self.seconds, max(CONTROL_SECONDS_MIN, CONTROL_FACTOR * max(times)))
        return replace(self.trial(bug, "control", bug.control), seconds=seconds)

    def baseline(self, bug: Bug) -> Trial | None:
        """Returns a night of random faults at speed 1, unless a night cannot reach the bug.

        A command-line tool has no server, and a night injects no disk errors into a single node.
        """
        words = shlex.split(bug.test)
        if "--system" not in words or ("crash-test" in words and "--faults" in words):
            return None
        target = [word for at, flag in enumerate(words) if flag in TARGET_FLAGS for word in words[at : at + 2]]
        test = shlex.join(["ordeal", "nightly", *target, "--strategy", "uniform", "--speed", "1"])
        trial = replace(self.trial(bug, "baseline", bug.buggy), test=test)
        return replace(trial, profile=["--nodes=1"]) if "crash-test" in words else trial

    def trial(self, bug: Bug, role: str, release: Release) -> Trial:
        name = f"{bug.name}.{role}"
        return Trial(name, bug.test, release, self.seconds, profile=bug.profile, anomaly=bug.anomaly, cause=bug.cause)

    def hit_time(self, trial: Trial) -> int | None:
        result = self.results.get(trial)
        return result.seconds if result and result.hit and result.seconds <= trial.seconds else None

    def has_missed(self, trial: Trial) -> bool:
        return self.results.get(trial) is not None and self.hit_time(trial) is None

    def control_passes(self, bug: Bug) -> bool:
        """A control may have other bugs, but it must have tested something. A weak run does not count."""
        trial = self.control(bug)
        result = self.results.get(trial) if trial else None
        return result is not None and not result.hit and result.runs - result.weak_runs + result.states > 0

    def is_shown(self, bug: Bug) -> bool:
        """Whether most seeds hit."""
        searches = self.searches(bug)
        return 2 * sum(self.hit_time(trial) is not None for trial in searches) > len(searches)

    def is_found(self, bug: Bug) -> bool:
        return self.is_shown(bug) and self.control_passes(bug)


def hunt_trials(hunt: Hunt, seconds: int) -> list[Trial]:
    """The tests of a hunt share its time equally."""
    share = math.ceil(seconds / len(hunt.tests))
    return [Trial(f"{hunt.name}.test-{at}", test, hunt.install, share) for at, test in enumerate(hunt.tests, 1)]


def total(results: list[Result]) -> Result:
    whole = Result()
    for it in results:
        whole.seconds, whole.states = whole.seconds + it.seconds, whole.states + it.states
        whole.runs, whole.weak_runs = whole.runs + it.runs, whole.weak_runs + it.weak_runs
        whole.failures = it.failures | whole.failures
        whole.errors = list(dict.fromkeys(whole.errors + it.errors))
    return whole
