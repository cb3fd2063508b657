#!/usr/bin/env python3
"""Checks the evidence in findings/: installs each release, and runs its export and its reproducer."""

import argparse
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import manifest
from manifest import Finding, ManifestError
from packages import ROOT, Absent, InstallError, install_ordeal
from trials import INTERRUPTED

# Real processes are not deterministic, so an exported run only has to fail in one of these. A disk state has one.
RUNS_MAX = 5
# The longest reproducer builds a program first.
SECONDS_MAX = 900
# With this exit code, a reproducer says that it has shown its bug.
SHOWN = 1


def check_export(finding: Finding, scratch: Path, env: dict[str, str]) -> str | None:
    """Returns what is wrong. The export is unpacked away from the sources, as a reader would do it."""
    subprocess.run(["tar", "-xf", finding.dir / "export.tar.xz", "--no-same-owner", "-C", scratch], check=True)
    for export in sorted(scratch.glob("export*")):
        expected = finding.exit_of.get(export.name, finding.exit)
        accepted = {expected, 0} if finding.rare else {expected}
        codes: list[int] = []
        while len(codes) < (RUNS_MAX if (export / "schedule").exists() else 1) and accepted.isdisjoint(codes):
            codes.append(execute("./reproduce", export, env).returncode)
        if accepted.isdisjoint(codes):
            return f"{export.name} exited with {', '.join(map(str, codes))}, not {expected}"
    return None


def check_reproducer(finding: Finding, scratch: Path, env: dict[str, str]) -> str | None:
    done = execute(finding.reproducer, finding.dir, env | {"TMPDIR": str(scratch), "PYTHONDONTWRITEBYTECODE": "1"})
    # Python exits with the same code after an exception.
    if "\nTraceback (most recent call last)" in f"\n{done.stdout}":
        return "the reproducer raised an exception"
    return None if done.returncode == SHOWN else f"the reproducer exited with {done.returncode}, not {SHOWN}"


def execute(command: str, directory: Path, env: dict[str, str]) -> subprocess.CompletedProcess[str]:
    """The output goes to a file, because a pipe would stay open while a server outlives the command."""
    print(f"$ {command}", file=sys.stderr, flush=True)
    limited = ["timeout", "--kill-after=10", str(SECONDS_MAX), "sh", "-c", command]
    with tempfile.TemporaryFile("w+", errors="replace") as log:
        code = subprocess.call(limited, cwd=directory, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        log.seek(0)
        output = log.read()
    print(output, end="", file=sys.stderr, flush=True)
    return subprocess.CompletedProcess(limited, code, output)


def check(finding: Finding, work: Path) -> list[str]:
    finding.install.install(work)
    env = finding.install.environment(work) | {"CARGO_TARGET_DIR": str(work / "cargo")}
    problems = []
    for is_present, step in [(finding.exit is not None, check_export), (finding.reproducer, check_reproducer)]:
        if not is_present:
            continue
        scratch = Path(tempfile.mkdtemp(prefix="finding-"))
        problem = step(finding, scratch, env)
        problems += [problem] if problem else []
        # A rare failure that has recurred is worth more than the export.
        if problem or finding.rare:
            print(f"the files are in {scratch}", file=sys.stderr)
        else:
            shutil.rmtree(scratch, ignore_errors=True)
    return problems


def main() -> int:
    findings = {finding.dir.name: finding for finding in manifest.findings()}
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help="directories of findings/ (default: all)")
    add("--ordeal", type=Path, help="the binary (default: build one in release mode)")
    add("--work", type=Path, default=ROOT / "target/real-bugs", help="for the releases (default: %(default)s)")
    args = parser.parse_args()
    if unknown := [name for name in args.names if name not in findings]:
        parser.error(f"unknown finding {unknown[0]!r}; the findings are {', '.join(findings)}")
    install_ordeal(args.ordeal, args.work.resolve())
    failed = 0
    for name in args.names or findings:
        print(f"\n== {name}", file=sys.stderr, flush=True)
        try:
            problems = check(findings[name], args.work.resolve())
        except Absent as error:
            print(f"{name}: SKIPPED: {error}", flush=True)
            continue
        except InstallError as error:
            problems = [str(error)]
        print(f"{name}: {'; '.join(problems) or 'ok'}", flush=True)
        failed += bool(problems)
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (InstallError, ManifestError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(INTERRUPTED)
