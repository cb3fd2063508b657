"""Compares how often two sides reach the rungs, per unit of wall time.

A rung's ratio is that of the two rates, after one pseudocount is added to each, so that it is finite and small counts
are pulled towards 1. A bug's ratio is the geometric mean over its rungs, and the score is that over the bugs.

The interval comes from a Bayesian bootstrap, which gives each run a random weight. Whole runs are weighted, because the
counts within a run are correlated. The pseudocounts are weighted too: resampling alone would take a zero for certain.
"""

import math
import random
from collections.abc import Callable
from dataclasses import dataclass
from statistics import fmean, geometric_mean, quantiles

RESAMPLES = 2000


@dataclass(frozen=True)
class Run:
    seconds: float
    # For each bug of the system, how often each rung was reached.
    counts: dict[str, list[int]]


@dataclass(frozen=True)
class Pair:
    """The runs of both sides on one system."""

    first: list[Run]
    second: list[Run]


@dataclass(frozen=True)
class Interval:
    low: float
    high: float


@dataclass(frozen=True)
class Score:
    ratio: float
    by_rung: dict[str, list[float]]
    # 95% intervals: for these bugs, and with the bugs resampled too.
    over_runs: Interval
    over_bugs: Interval


def compare(pairs: list[Pair]) -> Score:
    by_rung = rung_ratios(pairs, lambda: 1.0)
    ratio = geometric_mean(geometric_mean(rungs) for rungs in by_rung.values())
    generator = random.Random(0)
    over_runs = []
    over_bugs = []
    for _ in range(RESAMPLES):
        resampled = rung_ratios(pairs, lambda: generator.expovariate(1))
        logs = [math.log(geometric_mean(rungs)) for rungs in resampled.values()]
        over_runs.append(fmean(logs))
        over_bugs.append(fmean(generator.choices(logs, k=len(logs))))
    return Score(ratio, by_rung, interval(ratio, over_runs), interval(ratio, over_bugs))


def total_seconds(runs: list[Run]) -> float:
    return sum(run.seconds for run in runs)


def rung_ratios(pairs: list[Pair], draw_weight: Callable[[], float]) -> dict[str, list[float]]:
    ratios: dict[str, list[float]] = {}
    for pair in pairs:
        first = rates(pair.first, draw_weight)
        second = rates(pair.second, draw_weight)
        # The same for both sides, so that a shorter night gains nothing from its pseudocount.
        pseudo_rate = 1 / min(total_seconds(pair.first), total_seconds(pair.second))
        for bug in first:
            ratios[bug] = []
            for first_rate, second_rate in zip(first[bug], second[bug], strict=True):
                if first_rate == 0 and second_rate == 0:
                    # A tie. Leaving the rung out could lower the score of the side that first reaches it.
                    ratios[bug].append(1.0)
                else:
                    numerator = first_rate + pseudo_rate * draw_weight()
                    denominator = second_rate + pseudo_rate * draw_weight()
                    ratios[bug].append(numerator / denominator)
    return ratios


def rates(runs: list[Run], draw_weight: Callable[[], float]) -> dict[str, list[float]]:
    weights = [draw_weight() for _ in runs]
    seconds = sum(weight * run.seconds for weight, run in zip(weights, runs, strict=True))
    by_bug = {bug: [0.0] * len(counts) for bug, counts in runs[0].counts.items()}
    for weight, run in zip(weights, runs, strict=True):
        for bug, counts in run.counts.items():
            for rung, count in enumerate(counts):
                by_bug[bug][rung] += weight * count / seconds
    return by_bug


def interval(ratio: float, logs: list[float]) -> Interval:
    """Centres the resamples on the estimate. The logarithm of a weight is negative on average, which widens any lead."""
    cuts = quantiles(logs, n=40)
    centre = fmean(logs)
    return Interval(ratio * math.exp(cuts[0] - centre), ratio * math.exp(cuts[-1] - centre))
