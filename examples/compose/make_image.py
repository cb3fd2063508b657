#!/usr/bin/env python3
"""Builds a container image from installed Debian packages, without Docker, a network or root.

The result has the format of `docker save`. Its first layer holds a shell and the core utilities. The second holds the
given packages and files. Both come with the shared libraries that they need.
"""

import argparse
import hashlib
import io
import json
import os
import re
import subprocess
import tarfile
from pathlib import Path

BASE_PACKAGES = ["dash", "coreutils"]
MERGED = ["bin", "sbin", "lib", "lib64"]
# Documentation, and PostgreSQL's optional compiler, whose libraries would triple the size.
OMITTED = re.compile(r"^/usr/share/(doc|info|locale|man)/|/bitcode/|/llvmjit")
PATH = "/usr/local/bin:/usr/sbin:/usr/bin"


def output(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def package_files(packages: list[str]) -> dict[str, Path]:
    """Returns the files of installed packages, by their paths in the image."""
    names = output("dpkg-query", "--listfiles", *packages).splitlines() if packages else []
    return {name: Path(name) for name in names if Path(name).is_file() and not OMITTED.search(name)}


def with_libraries(files: dict[str, Path]) -> dict[str, Path]:
    def is_elf(path: Path) -> bool:
        with path.open("rb") as file:
            return file.read(4) == b"\x7fELF"

    programs = [str(path) for path in files.values() if os.access(path, os.R_OK) and is_elf(path)]
    # ldd fails on a static program, and still lists the others.
    listing = subprocess.run(["ldd", *programs], check=False, capture_output=True, text=True).stdout
    return files | {name: Path(name) for name in re.findall(r"(/\S+) \(0x", listing)}


def add(archive: tarfile.TarFile, name: str, content: bytes, mode: int = 0o644) -> None:
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode = len(content), mode
    archive.addfile(entry, io.BytesIO(content))


def merged_path(name: str) -> str:
    """Returns the name in an archive, in which /bin and its like are links into /usr."""
    name = os.path.normpath(name).lstrip("/")
    return f"usr/{name}" if name.split("/")[0] in MERGED else name


def layer(files: dict[str, Path], texts: dict[str, str]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name in MERGED:
            link = tarfile.TarInfo(name)
            link.type, link.linkname = tarfile.SYMTYPE, f"usr/{name}"
            archive.addfile(link)
        temporary = tarfile.TarInfo("tmp")
        temporary.type, temporary.mode = tarfile.DIRTYPE, 0o1777
        archive.addfile(temporary)
        for name, source in sorted({merged_path(name): it for name, it in with_libraries(files).items()}.items()):
            if os.access(source, os.R_OK):
                add(archive, name, source.read_bytes(), source.stat().st_mode & 0o755)
        for name, text in texts.items():
            add(archive, name, text.encode())
    return buffer.getvalue()


def accounts(users: list[str]) -> dict[str, str]:
    ids = {"root": 0} | {name: 999 - index for index, name in enumerate(users)}
    return {
        "etc/passwd": "".join(f"{name}:x:{uid}:{uid}::/tmp:/bin/sh\n" for name, uid in ids.items()),
        "etc/group": "".join(f"{name}:x:{gid}:\n" for name, gid in ids.items()),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out", type=Path, help="the archive to write")
    for flag, value, meaning in [
        ("--package", "NAME", "an installed package"),
        ("--file", "SOURCE:TARGET", "a file, and its path in the image"),
        ("--account", "NAME", "a user for /etc/passwd"),
        ("--env", "NAME=VALUE", "a variable"),
        ("--volume", "PATH", "a directory that outlives the container"),
        ("--entrypoint", "WORD", "a word of the entry point"),
        ("--cmd", "WORD", "a word of the default command"),
    ]:
        parser.add_argument(flag, action="append", default=[], metavar=value, help=f"{meaning}; may be repeated")
    parser.add_argument("--user", default="", help="the user that runs the command")
    parser.add_argument("--workdir", default="", metavar="PATH", help="the working directory")
    args = parser.parse_args()

    files = {target: Path(source) for source, _, target in (file.rpartition(":") for file in args.file)}
    if missing := [str(source) for source in files.values() if not source.is_file()]:
        parser.error(f"not a file: {', '.join(missing)}")
    layers = [
        layer(package_files(BASE_PACKAGES), {}),
        layer(package_files(args.package) | files, accounts(args.account)),
    ]
    digests = [hashlib.sha256(content).hexdigest() for content in layers]
    config = {
        "architecture": output("dpkg", "--print-architecture").strip(),
        "os": "linux",
        "config": {
            "Entrypoint": args.entrypoint,
            "Cmd": args.cmd,
            "Env": [f"PATH={PATH}", *args.env],
            "Volumes": {path: {} for path in args.volume},
            "User": args.user,
            "WorkingDir": args.workdir,
        },
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in digests]},
    }
    config_bytes = json.dumps(config).encode()
    config_name = f"{hashlib.sha256(config_bytes).hexdigest()}.json"
    manifest = [{"Config": config_name, "RepoTags": [], "Layers": [f"{digest}.tar" for digest in digests]}]
    with tarfile.open(args.out, "w") as archive:
        add(archive, "manifest.json", json.dumps(manifest).encode())
        add(archive, config_name, config_bytes)
        for digest, content in zip(digests, layers, strict=True):
            add(archive, f"{digest}.tar", content)


if __name__ == "__main__":
    main()
