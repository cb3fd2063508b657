"""Installs pinned releases of the systems under test, each under a prefix of its own."""

import hashlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
LOCKS = HERE / "locks"
STORES = ROOT / "examples" / "embedded-stores"


class InstallError(Exception):
    """A package is absent and cannot be installed."""


class Absent(InstallError):
    """A program that the user has to provide is not on the PATH."""


@dataclass(frozen=True)
class Release:
    """One version of a system, in one setting. README.md describes the keys."""

    release: str
    set: list[str] = field(default_factory=list)
    env: dict[str, str] = field(default_factory=dict)
    debian: dict[str, str] = field(default_factory=dict)
    conda: list[str] = field(default_factory=list)
    pip: list[str] = field(default_factory=list)
    npm: list[str] = field(default_factory=list)
    cargo: str | None = None
    feature: str = ""
    on_path: dict[str, str] = field(default_factory=dict)

    def install(self, work: Path) -> None:
        """Installs what is missing."""
        for program, version in self.on_path.items():
            printed = shutil.which(program) and subprocess.run([program, "--version"], capture_output=True, check=False)
            if not printed or version.encode() not in printed.stdout:
                raise Absent(f"{program} {version} is not on the PATH")
        for name, version in self.debian.items():
            install_debian(name, version)
        prefix = self.prefix(work)
        if (prefix / "installed").is_file():
            return
        print(f"installing {self.release}", file=sys.stderr, flush=True)
        shutil.rmtree(prefix, ignore_errors=True)
        if self.conda:
            create = ["micromamba", "create", "--quiet", "--yes", "--override-channels", "--channel=conda-forge"]
            call([*create, "--prefix", prefix, *(spec for entry in self.conda for spec in requirements(entry))])
        (prefix / "bin").mkdir(parents=True, exist_ok=True)
        if self.pip:
            python = prefix / "bin/python3"
            call([python if python.exists() else sys.executable, "-m", "venv", prefix / "venv"])
            install = ["install", "--quiet", "--disable-pip-version-check"]
            specs = [spec for entry in self.pip for spec in requirements(entry)]
            # pip would skip a package that it finds on that path, which a system file may replace.
            call([prefix / "venv/bin/pip", *install, *specs], {"PYTHONPATH": ""})
        if self.npm:
            install = ["npm", "install", "--silent", "--no-audit", "--no-fund", "--no-update-notifier"]
            call([*install, "--prefix", prefix, *self.npm], self.environment(work))
        if self.cargo is not None:
            build_store(self.lock(), self.feature, prefix, work / "cargo")
        (prefix / "installed").touch()

    def prefix(self, work: Path) -> Path:
        """Returns a directory whose name changes with its contents. Settings of one release share it."""
        files = [LOCKS / entry for entry in self.conda + self.pip if entry.endswith(".txt")]
        if self.cargo is not None:
            files += [self.lock(), STORES / "Cargo.toml", *sorted(STORES.glob("src/**/*.rs"))]
        contents = repr([self.conda, self.pip, self.npm, self.feature, [file.read_bytes() for file in files]])
        name = re.sub(r"[^\w.]+", "-", self.release.split(",")[0].lower())
        return work / "packages" / f"{name}-{hashlib.sha256(contents.encode()).hexdigest()[:8]}"

    def environment(self, work: Path) -> dict[str, str]:
        """Returns the environment in which a test uses this release, and the binary of `install_ordeal`."""
        prefix = self.prefix(work)
        first = [work / "bin", prefix / "venv/bin", prefix / "node_modules/.bin", prefix / "bin"]
        return {**os.environ, **self.env, "PATH": os.pathsep.join([*map(str, first), os.environ["PATH"]])}

    def flags(self, work: Path) -> list[str]:
        return [f"--set={setting}".replace("{prefix}", str(self.prefix(work))) for setting in self.set]

    def lock(self) -> Path:
        return LOCKS / self.cargo if self.cargo else STORES / "Cargo.lock"


def install_ordeal(binary: Path | None, work: Path) -> str:
    """Copies the binary, so that a rebuild cannot disturb a test, and returns a name for the build."""
    if binary is None:
        target, cargo_toml = ROOT / "target", ROOT / "Cargo.toml"
        call(["cargo", "build", "--release", "--locked", "--manifest-path", cargo_toml, "--target-dir", target])
        binary = target / "release/ordeal"
    if not binary.is_file():
        raise InstallError(f"--ordeal: {binary} is not a file")
    (work / "bin").mkdir(parents=True, exist_ok=True)
    copy, contents = work / "bin/ordeal", binary.read_bytes()
    if not copy.exists() or copy.read_bytes() != contents:
        Path(shutil.copy(binary, copy.with_suffix(".new"))).replace(copy)
    return hashlib.sha256(contents).hexdigest()[:12]


def requirements(entry: str) -> list[str]:
    """Expands the name of a lock file."""
    return (LOCKS / entry).read_text().split() if entry.endswith(".txt") else [entry]


def install_debian(name: str, version: str) -> None:
    """Debian keeps one version of a package, so the version is checked rather than chosen."""
    if not debian_version(name):
        if os.geteuid() != 0:
            raise InstallError(f"{name} is not installed\nhint: sudo apt-get install {name}")
        install = ["apt-get", "install", "-qq", "-o", "DPkg::Lock::Timeout=300", "--no-install-recommends"]
        call([*install, name], {"DEBIAN_FRONTEND": "noninteractive"})
    if version and (found := debian_version(name)) != version:
        raise InstallError(f"{name} has version {found}, not {version}\nhint: this row needs Debian 12")


def debian_version(name: str) -> str:
    """Returns the upstream version of an installed package, or nothing."""
    if not shutil.which("dpkg-query"):
        raise InstallError(f"{name} comes from Debian\nhint: this row needs Debian 12")
    query = ["dpkg-query", "--show", "--showformat=${db:Status-Status} ${source:Upstream-Version}", name]
    status, _, version = subprocess.run(query, capture_output=True, text=True, check=False).stdout.partition(" ")
    # Debian marks a release that it has repacked, as in 5.17.2+dfsg.
    return version.partition("+")[0] if status == "installed" else ""


def build_store(lock: Path, feature: str, prefix: Path, target: Path) -> None:
    """Builds the server of examples/embedded-stores with the library versions of `lock`."""
    source = prefix / "source"
    shutil.copytree(STORES, source, ignore=shutil.ignore_patterns("target"), copy_function=shutil.copy)
    shutil.copy(lock, source / "Cargo.lock")
    build = ["cargo", "build", "--quiet", "--locked", "--features", feature]
    call([*build, "--manifest-path", source / "Cargo.toml", "--target-dir", target])
    shutil.copy(target / "debug/embedded-stores", prefix / "bin")


def call(command: list[str | Path], env: Mapping[str, str] | None = None) -> None:
    """Runs an installer. Its output goes to stderr, since stdout is for the table."""
    if not shutil.which(command[0], path=(env or {}).get("PATH")):
        raise InstallError(f"{command[0]} is not installed")
    if subprocess.run(command, env={**os.environ, **(env or {})}, stdout=sys.stderr, check=False).returncode != 0:
        raise InstallError(f"`{' '.join(map(str, command))}` failed")
