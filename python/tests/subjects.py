"""The classes and functions that Ordeal's processes import. Without pytest, they start faster."""

import os
import sqlite3
import subprocess
from contextlib import contextmanager

import ordeal

print("a print during the import")


class Sqlite(ordeal.Store):
    def __init__(self, sync=True):
        self.db = sqlite3.connect("data.db", isolation_level=None)
        self.db.execute(f"PRAGMA synchronous={'FULL' if sync else 'OFF'}")
        self.db.execute("PRAGMA journal_mode=WAL")
        self.db.execute("CREATE TABLE IF NOT EXISTS kv (k TEXT PRIMARY KEY, v BLOB)")

    @contextmanager
    def transaction(self):
        self.db.execute("BEGIN")
        yield
        self.db.execute("COMMIT")

    def read(self, key):
        row = self.db.execute("SELECT v FROM kv WHERE k = ?", (key,)).fetchone()
        return row and row[0]

    def write(self, key, value):
        return self.db.execute("INSERT OR REPLACE INTO kv VALUES (?, ?)", (key, value.encode()))

    def delete(self, key):
        self.db.execute("DELETE FROM kv WHERE k = ?", (key,))


class OpensOnce(Sqlite):
    def __init__(self):
        if os.listdir():
            raise OSError("no recovery")
        super().__init__()


class ReadsOnce(Sqlite):
    def __init__(self):
        self.is_recovered = bool(os.listdir())
        super().__init__()

    def read(self, key):
        if self.is_recovered:
            raise OSError("bad checksum")
        return super().read(key)


class NeverDeletes(Sqlite):
    def delete(self, key):
        self.db.execute("ROLLBACK")
        raise ordeal.Unknown("wrong table")


class Scripted:
    """A client whose key says what a read does."""

    created = 0

    def __init__(self, host, port, timeout, refusals=0):
        Scripted.created += 1
        if Scripted.created <= refusals:
            raise ConnectionRefusedError("refused")

    def read(self, key):
        print("a print")
        subprocess.run(["sh", "-c", "echo a child; cat"], check=True)
        errors = {"failed": ordeal.Failed("no"), "unknown": ordeal.Unknown("maybe"), "reset": OSError("reset")}
        if key in errors:
            raise errors[key]
        return {"count": str(Scripted.created), "number": 7}[key]

    def set_read(self, key):
        return {2, 1}

    def set_drain(self, key):
        return object()

    async def delete(self, key):
        pass

    def close(self):
        print("closed")


class Misspelt:
    def __init__(self, host, port, timeout):
        pass

    def read(self, key):
        return None

    def write(self, key, value):
        self.conection.send(value)


class Tickets:
    def __init__(self, wrap=1_000_000):
        self.wrap, self.taken = wrap, 0

    def take(self, desk):
        self.taken += 1
        return self.taken % self.wrap

    def read(self, desk):
        return self.taken % self.wrap


class Desk:
    def __init__(self):
        self.last = 0

    def take(self):
        self.last += 1
        return self.last

    def read(self):
        return self.last

    def give_back(self, ticket):
        if ticket != self.last:
            raise ordeal.Failed
        self.last -= 1
        return ordeal.ANY

    def index(self):
        self.last = {1: "a"}


completed = []


def generate(context):
    print("a print")
    return ordeal.Op("take", "a")


def on_complete(op, outcome, result):
    completed.append(result)


def final_reads(context):
    return [ordeal.Op("read", "a")] if completed else []


def check(history):
    print("a print")
    owners = {}
    for op in history:
        if op.f == "take" and op.ok and (first := owners.setdefault(op.result, op)) is not op:
            raise ordeal.Violation(f"ticket {op.result} twice", op, first)


def asserts(history):
    assert len(history) == 2


def gives_up(history):
    raise ordeal.Unknown("too short")


def returns_false(history):
    return False


def increasing(op, state=0):
    """Tickets may skip a number."""
    yield from (ticket for ticket in (state + 1, state + 2) if not op.ok or op.result == ticket)
