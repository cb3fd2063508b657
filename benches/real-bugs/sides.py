"""Defines the sides of a comparison. A side is a build of Ordeal with arguments, and a directory that keeps its nights."""

import filecmp
import json
import re
import shlex
import shutil
from dataclasses import dataclass
from pathlib import Path

from packages import install_ordeal

BUILT_IN = {"search": "", "random": "--strategy uniform --speed 1"}


class SideError(Exception):
    """A side is malformed, unknown, or not the one that is kept under its name."""


@dataclass(frozen=True)
class Side:
    dir: Path
    build: str
    args: list[str]
    env: dict[str, str]

    @property
    def name(self) -> str:
        return self.dir.name

    @property
    def binary(self) -> Path:
        return self.dir / "bin/ordeal"

    def describe(self) -> str:
        variables = [f"{name}={value}" for name, value in self.env.items()]
        return f"{self.name}: build {self.build} {shlex.join(variables + self.args)}".rstrip()


def name_of(text: str) -> str:
    name = text.partition("=")[0]
    if not re.fullmatch(r"\w[\w.-]*", name):
        raise SideError(f"{name!r} is not a name for a side\nhint: write NAME or NAME='[VAR=VALUE]... [BINARY] [FLAG]...'")
    return name


def load(name: str, home: Path) -> Side:
    file = home / "sides" / name / "side.json"
    if not file.is_file():
        raise SideError(f"no side {name!r} is kept in {home}\nhint: define and run it, as in {name}=BINARY")
    return Side(file.parent, **json.loads(file.read_text()))


def define(text: str, home: Path, default_binary: Path | None, again: bool) -> Side:
    """Returns the side for `NAME` or `NAME=COMMAND`. With `again`, its kept nights are discarded."""
    name = name_of(text)
    directory = home / "sides" / name
    if "=" not in text and name not in BUILT_IN:
        side = load(name, home)
        if again:
            shutil.rmtree(directory / "nights", ignore_errors=True)
        return side

    try:
        args = shlex.split(text.partition("=")[2] if "=" in text else BUILT_IN[name])
    except ValueError as error:
        raise SideError(f"{name}: {error}") from error
    env = {}
    while args and re.match(r"\w+=", args[0]):
        variable, _, value = args.pop(0).partition("=")
        env[variable] = value
    if args and not args[0].startswith("-"):
        binary = Path(args.pop(0))
        if not binary.is_file():
            raise SideError(f"{name}: {binary} is not a file")
    else:
        install_ordeal(default_binary, home)
        binary = home / "bin/ordeal"

    if again:
        shutil.rmtree(directory / "nights", ignore_errors=True)
    if any(directory.glob("nights/*/night.json")):
        kept = load(name, home)
        if kept.args != args or kept.env != env or not filecmp.cmp(kept.binary, binary, shallow=False):
            hint = f"choose another name, or discard them with --again {name}"
            raise SideError(f"the kept nights of {name} are from another build or other arguments\nhint: {hint}")
    build = install_ordeal(binary, directory)
    (directory / "side.json").write_text(json.dumps({"build": build, "args": args, "env": env}))
    return Side(directory, build, args, env)
