"""Times `ordeal check` and `ordeal show --by` against `md5sum` on valid and invalid histories of one register."""

import argparse
import random
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Shape:
    operations: int
    clients: int
    timeouts: int
    values: int | None = None
    """The number of distinct values, if they repeat."""


def entries(shape: Shape, seed: int) -> Iterator[str]:
    """Simulates an atomic register. Each operation is invoked, takes effect and returns in separate steps."""
    rng = random.Random(seed)
    processes = list(range(shape.clients))
    pending: dict[int, tuple[str, str, bool]] = {}
    state, started, index = "nil", 0, 0
    while started < shape.operations or pending:
        client = rng.randrange(shape.clients)
        if client in pending:
            f, value, is_applied = pending.pop(client)
            if not is_applied:
                state = value if f == "write" else state
                pending[client] = (f, state, True)
                continue
            kind = "info" if f == "write" and rng.random() < 2 * shape.timeouts / shape.operations else "ok"
        elif started < shape.operations:
            started += 1
            written = str(rng.randrange(shape.values) if shape.values else started)
            kind, (f, value) = "invoke", rng.choice([("write", written), ("read", "nil")])
            pending[client] = (f, value, False)
        else:
            continue
        process = processes[client]
        yield f"{{:index {index}, :time {1000 * index}, :type :{kind}, :process {process}, :f :{f}, :value {value}}}\n"
        index += 1
        processes[client] += shape.clients if kind == "info" else 0


def make_stale(lines: list[str]) -> None:
    """Lets a read near the end return what a much earlier one returned."""
    reads = [at for at, line in enumerate(lines) if ":ok" in line and ":read" in line]
    late, early = reads[-100], reads[-2100]
    lines[late] = lines[late].partition(":value")[0] + ":value" + lines[early].partition(":value")[2]


def seconds(command: list[str], code: int, rounds: int) -> float:
    times = []
    for _ in range(rounds):
        start = time.perf_counter()
        result = subprocess.run(command, capture_output=True, check=False)
        times.append(time.perf_counter() - start)
        if result.returncode != code:
            raise SystemExit(f"{' '.join(command)}: exit code {result.returncode}, expected {code}")
    return statistics.median(times)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs="+")
    parser.add_argument("--seeds", type=int, default=5, help="the number of histories of a million operations")
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    cases = [(Shape(100_000, 50, 10_000, values=5), 0), (Shape(100_000, 100, 50), 0)]
    cases += [(Shape(1_000_000, 100, 50), seed) for seed in range(args.seeds)]
    print("operations", "values", "seed", "history", "command", "md5sum", *args.binaries, sep="\t")
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "history.edn")
        for shape, seed in cases:
            lines = list(entries(shape, seed))
            # Where values repeat and writes time out, a stale read is usually linearizable.
            for name, code in [("valid", 0)] if shape.values else [("valid", 0), ("stale", 10)]:
                if code:
                    make_stale(lines)
                path.write_text("".join(lines))
                base = seconds(["md5sum", str(path)], 0, args.rounds)
                for words, exit_code in [(["check"], code), (["show", "--by", "node,function,outcome"], 0)]:
                    flags = [*words, str(path), "-m", "register"]
                    times = [seconds([binary, *flags], exit_code, args.rounds) for binary in args.binaries]
                    cells = [f"{it:.2f} s ({it / base:.1f} times)" for it in times]
                    row = [shape.operations, shape.values or "unique", seed, name, words[0], f"{base:.2f} s", *cells]
                    print(*row, sep="\t", flush=True)


if __name__ == "__main__":
    main()
