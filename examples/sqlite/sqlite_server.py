"""SQLite as an embedded store. Usage: sqlite_server.py IP PORT [PRAGMA=VALUE ...]"""

import sqlite3
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import ordeal


class Store(ordeal.Store):
    """A map of strings in the current directory. Opening it runs the library's recovery."""

    def __init__(self, settings: list[str]) -> None:
        self.db = sqlite3.connect("data.db", isolation_level=None)
        for setting in settings:
            self.db.execute(f"PRAGMA {setting}")
        self.db.execute("CREATE TABLE IF NOT EXISTS kv (k TEXT PRIMARY KEY, v TEXT NOT NULL)")

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Makes each operation atomic, and durable when it ends."""
        self.db.execute("BEGIN")
        yield
        self.db.execute("COMMIT")

    def read(self, key: str) -> str | None:
        row = self.db.execute("SELECT v FROM kv WHERE k = ?", (key,)).fetchone()
        return None if row is None else str(row[0])

    def write(self, key: str, value: str) -> None:
        self.db.execute("INSERT OR REPLACE INTO kv VALUES (?, ?)", (key, value))

    def delete(self, key: str) -> None:
        self.db.execute("DELETE FROM kv WHERE k = ?", (key,))

    def close(self) -> None:
        self.db.close()


def main() -> None:
    ordeal.serve_store(lambda: Store(sys.argv[3:]), sys.argv[1], int(sys.argv[2]))


if __name__ == "__main__":
    main()
