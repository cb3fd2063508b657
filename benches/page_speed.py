"""Times a report of 200,000 operations in Chromium, and the list of `ordeal serve` with 2,000 copies of a run."""

import argparse
import json
import os
import random
import shutil
import statistics
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import Any

OPERATIONS = 200_000
RUNS = 2_000
REPEATS = 5
FILTERS = ["f:read", "f:write outcome:fail node:n2", "key:7", "latency:>1ms fault:any", "1234", "time:10s..20s", ""]
PAINTED = "new Promise((done) => requestAnimationFrame(() => setTimeout(done)))"


class Tab:
    """A page in headless Chromium, driven over the pipe of the DevTools protocol."""

    def __init__(self, profile: Path) -> None:
        flags = ["--headless", "--disable-gpu", "--disable-background-networking", "--disable-component-update"]
        flags += ["--window-size=1440,1000", "--remote-debugging-pipe", f"--user-data-dir={profile}"]
        flags += ["--no-sandbox"] if os.geteuid() == 0 else []
        redirect = 'exec chromium "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1'
        self.process = subprocess.Popen(["sh", "-c", redirect, "sh", *flags], stdin=PIPE, stdout=PIPE, bufsize=0)
        self.unread = b""
        self.session: dict[str, str] = {}
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = self.call("Target.attachToTarget", targetId=target, flatten=True)

    def call(self, method: str, **params: object) -> Any:
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(json.dumps({"id": 1, "method": method, "params": params} | self.session).encode() + b"\0")
        while True:
            while b"\0" not in self.unread:
                self.unread += self.process.stdout.read(1 << 20) or b"\0"
            text, _, self.unread = self.unread.partition(b"\0")
            if "id" in (message := json.loads(text)):
                return message["result"]

    def evaluate(self, expression: str) -> Any:
        reply = self.call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in reply, reply
        return reply["result"].get("value")

    def open(self, url: str) -> None:
        for each in ["about:blank", url]:
            self.call("Page.navigate", url=each)
            while self.evaluate("document.readyState") != "complete":
                time.sleep(0.01)
        self.evaluate(PAINTED)

    def close(self) -> None:
        self.process.communicate()


def entries() -> Iterator[str]:
    """Yields a valid history of 50 registers, with errors and partitions."""
    rng = random.Random(1)
    values: dict[int, str] = {}
    now = 0
    for op in range(OPERATIONS):
        if op % 5_000 == 0:
            action = "stop" if op % 10_000 else "start"
            yield f"{{:time {now}, :process :nemesis, :type :info, :f :{action}-partition, :value nil}}"
        key, f, is_ok = rng.randrange(50), rng.choice(["read", "write"]), rng.random() < 0.9
        head = f":process {op % 20}, :f :{f}, :node :n{rng.randint(1, 5)}"
        yield f"{{:time {now}, {head}, :type :invoke, :value [{key} {op if f == 'write' else 'nil'}]}}"
        now += int(rng.lognormvariate(13, 1))
        if is_ok and f == "write":
            values[key] = str(op)
        outcome = ":ok" if is_ok else f":fail, :error :{rng.choice(['conflict', 'refused', 'no-leader'])}"
        yield f"{{:time {now}, {head}, :type {outcome}, :value [{key} {values.get(key, 'nil')}]}}"
        now += 1


def time_page(binary: str, work: Path) -> None:
    (work / "history.edn").write_text("\n".join(entries()))
    subprocess.run([binary, "report", work / "history.edn"], check=True, stdout=DEVNULL)
    tab = Tab(work / "profile")
    times: dict[str, list[float]] = {}
    for _ in range(REPEATS):
        tab.open((work / "report.html").as_uri())
        times.setdefault("load", []).append(tab.evaluate("performance.now()"))
        assert tab.evaluate("document.getElementById('picture').dataset.operations") == str(OPERATIONS)
        for query in FILTERS:
            script = f"""{{ const box = document.getElementById('filter'), begin = performance.now();
                box.value = {json.dumps(query)}; box.dispatchEvent(new Event('input'));
                {PAINTED}.then(() => performance.now() - begin) }}"""
            times.setdefault(f"filter '{query}'", []).append(tab.evaluate(script))
    tab.close()
    for name, each in times.items():
        print(f"{name}: median {statistics.median(each):.0f} ms, slowest {max(each):.0f} ms")


def time_list(binary: str, run: Path, store: Path) -> None:
    for number in range(RUNS):
        (store / str(number)).mkdir(parents=True)
        for name in ["plan.json", "verdict.json"]:
            shutil.copy(run / name, store / str(number))
    times: dict[str, list[float]] = {"first list": [], "later list": []}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for _ in range(REPEATS):
        with subprocess.Popen([binary, "serve", "--port", "0", "--store", store], stdout=PIPE, stderr=DEVNULL, text=True) as server:
            try:
                assert server.stdout
                address = server.stdout.readline().strip()
                for each in times.values():
                    begin = time.monotonic()
                    page = opener.open(address).read().decode()
                    each.append(1_000 * (time.monotonic() - begin))
                    assert f"of {RUNS} results" in page and "cannot be read" not in page
            finally:
                server.terminate()
    for name, each in times.items():
        print(f"{name}: median {statistics.median(each):.0f} ms, slowest {max(each):.0f} ms")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("run", type=Path, help="the directory of a finished run")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as work:
        time_page(args.binary, Path(work))
        time_list(args.binary, args.run, Path(work) / "store")


if __name__ == "__main__":
    main()
