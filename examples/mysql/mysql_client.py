"""A client of MySQL and MariaDB. Each operation is one transaction, and each statement is one round trip.

Usage: mysql_client.py IP PORT TIMEOUT_MS ISOLATION
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import ordeal
import pymysql  # type: ignore[import-not-found, import-untyped, unused-ignore]
from pymysql.constants import ER  # type: ignore[import-not-found, import-untyped, unused-ignore]

IP, PORT, TIMEOUT, ISOLATION = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]) / 1000, sys.argv[4]


class Client:
    """One connection, which is opened on first use and again after an error."""

    def __init__(self) -> None:
        self.connection: Any = None

    def query(self, sql: str, *args: object) -> list[Any]:
        if self.connection is None:
            self.connection = pymysql.connect(
                host=IP, port=PORT, user="ordeal", database="ordeal", autocommit=True, ssl_disabled=True,
                connect_timeout=TIMEOUT, read_timeout=TIMEOUT, write_timeout=TIMEOUT,
                init_command=f"SET SESSION TRANSACTION ISOLATION LEVEL {ISOLATION.replace('-', ' ')}",
            )
        with self.connection.cursor() as cursor:
            cursor.execute(sql, args)
            return list(cursor.fetchall())

    @contextmanager
    def transaction(self) -> Iterator[None]:
        committing = False
        try:
            self.query("BEGIN")
            yield
            committing = True
            self.query("COMMIT")
        except (ordeal.Failed, pymysql.MySQLError) as error:
            self.abort(error)
            raise (ordeal.Unknown if committing and not is_conflict(error) else ordeal.Failed)(error) from error

    def abort(self, error: Exception) -> None:
        """Ends the transaction. Closing the connection does so too, in whatever state the error left it."""
        if self.connection is None:
            return
        if isinstance(error, ordeal.Failed) or is_conflict(error):
            try:
                self.query("ROLLBACK")
            except pymysql.MySQLError:
                pass
            else:
                return
        self.connection.close()
        self.connection = None

    def read(self, key: str) -> str | None:
        rows = self.query("SELECT v FROM kv WHERE k = %s", key)
        return str(rows[0][0]) if rows else None

    def write(self, key: str, value: object) -> None:
        self.query("INSERT INTO kv VALUES (%s, %s) ON DUPLICATE KEY UPDATE v = %s", key, value, value)

    def append(self, key: str, text: str) -> None:
        self.query("INSERT INTO kv VALUES (%s, %s) ON DUPLICATE KEY UPDATE v = CONCAT(v, %s)", key, text, text)

    def txn(self, steps: list[Any]) -> list[object]:
        return [self.step(False, *step) for step in steps]

    def rw_register_txn(self, steps: list[Any]) -> list[object]:
        return [self.step(True, *step) for step in steps]

    def step(self, register: bool, f: str, key: str, value: int | None) -> list[object]:
        """Reads or changes one register or list of a transaction."""
        if f == "r":
            numbers = [int(word) for word in (self.read(key) or "").split()]
            return [f, key, next(iter(numbers), None) if register else numbers]
        if f == "w":
            self.write(key, value)
        else:
            self.append(key, f" {value}")
        return [f, key, value]

    def bank_open(self, _bank: str, balances: dict[str, int]) -> None:
        for account, balance in balances.items():
            self.query("INSERT INTO accounts VALUES (%s, %s) ON DUPLICATE KEY UPDATE k = k", account, balance)

    def bank_read(self, _bank: str) -> dict[str, int]:
        accounts = dict(self.query("SELECT k, balance FROM accounts"))
        if not accounts:
            raise ordeal.Failed("the accounts are not open")
        return accounts

    def bank_transfer(self, _bank: str, order: dict[str, Any]) -> None:
        """Reads each balance and then writes it, so that a lost update changes the total."""
        for account, change in (order["from"], -order["amount"]), (order["to"], order["amount"]):
            rows = self.query("SELECT balance FROM accounts WHERE k = %s", account)
            if not rows or rows[0][0] + change < 0:
                raise ordeal.Failed("insufficient funds")
            self.query("UPDATE accounts SET balance = %s WHERE k = %s", rows[0][0] + change, account)


def is_conflict(error: Exception) -> bool:
    """Whether the server says that it rolled the transaction back. Galera reports a conflict as a deadlock."""
    return isinstance(error, pymysql.MySQLError) and error.args[0] in (ER.LOCK_DEADLOCK, ER.CHECKREAD)


if __name__ == "__main__":
    ordeal.serve_client(Client)
