"""Checks that a user of ordeal-harness can name every type in its documented signatures.

rustc's `unnameable_types` lint sees one crate at a time, and accepts a type that only `internal` exports. This script
follows the re-exports through rustdoc's JSON instead. Types from crates.io are exempt: anyone can depend on those.

Usage: nameable.py DIR, where DIR has the JSON of the workspace's libraries, with their hidden items.
"""

import json
import sys
from pathlib import Path

CRATES = {path.stem: json.loads(path.read_text()) for path in Path(sys.argv[1]).glob("ordeal_*.json")}


def key(crate, number):
    """Returns the defining path and the kind of an item, which are the same in every crate."""
    summary = CRATES[crate]["paths"].get(str(number))
    return summary and ("::".join(summary["path"]), summary["kind"])


DEFINITIONS = {
    key(crate, number): (crate, number)
    for crate, doc in CRATES.items()
    for number, summary in doc["paths"].items()
    if summary["crate_id"] == 0
}


def lookup(crate, number):
    """Returns the crate that defines an item, and the item unless it is hidden or from crates.io."""
    crate, number = DEFINITIONS.get(key(crate, number), (crate, number))
    item = CRATES[crate]["index"].get(str(number))
    return crate, None if item is None or is_hidden(item) else item


def is_hidden(item):
    return "#[doc(hidden)]" in str(item["attrs"])


def export(crate, number, found):
    """Adds an item to `found`, with all that can be named through it."""
    crate, item = lookup(crate, number)
    if item is None or (crate, item["id"]) in found:
        return
    found[crate, item["id"]] = item
    for child in item["inner"].get("module", {}).get("items", []):
        export(crate, child, found)
    if "use" in item["inner"]:
        export(crate, item["inner"]["use"]["id"], found)


def mentions(crate, node):
    """Yields the types and traits in the signature of an item, and in those of its members."""
    if isinstance(node, list):
        for child in node:
            yield from mentions(crate, child)
    elif isinstance(node, dict):
        if "path" in node and "id" in node:
            yield node["id"]
        for name, child in node.items():
            is_members = name in ("fields", "tuple", "variants", "impls", "items") and isinstance(child, list)
            for part in child if is_members else [child]:
                member = CRATES[crate]["index"].get(str(part)) if is_members and isinstance(part, int) else None
                if member is None:
                    yield from mentions(crate, part)
                elif is_own_interface(member, CRATES[crate]["index"]):
                    yield from mentions(crate, member["inner"])


def is_own_interface(member, index):
    """Of the implementations of traits, only those with an associated type have a signature of their own."""
    block = member["inner"].get("impl")
    if block and block["trait"]:
        return not block["blanket_impl"] and any("assoc_type" in index[str(it)]["inner"] for it in block["items"])
    return not is_hidden(member)


def main():
    found = {}
    export("ordeal_harness", CRATES["ordeal_harness"]["root"], found)
    nameable = {key(*item) for item in found}
    assert any(item["name"] == "Nemesis" for item in found.values()), "re-exports from `internal` are not followed"
    problems = set()
    for (crate, number), item in found.items():
        if not {"module", "use"} & item["inner"].keys():
            for used in mentions(crate, item["inner"]):
                path, kind = key(crate, used) or (f"{crate}: a hidden type", "")
                if path.startswith("ordeal_") and (path, kind) not in nameable:
                    problems.add(f"{path} cannot be named, but is in {key(crate, number)[0]}")
    if problems:
        sys.exit("\n".join([*sorted(problems), "hint: re-export the type, or hide what mentions it"]))


main()
