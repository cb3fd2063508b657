"""A client of ovsdb-server, which speaks JSON-RPC (RFC 7047)."""

import json
import socket
from typing import Any

import ordeal

Json = dict[str, Any]

# A read-only transaction is answered from the local copy. With this change it goes through Raft.
TICK = {"op": "mutate", "table": "Tick", "where": [], "mutations": [["n", "+=", 1]]}


def insert(table: str, **row: object) -> Json:
    return {"op": "insert", "table": table, "row": row}


class Client:
    def __init__(self, host: str, port: int, timeout: float, reads: str = "commit") -> None:
        self.address = (host, port)
        self.timeout = timeout
        self.reads = reads
        self.socket: socket.socket | None = None
        self.received = ""

    def read(self, key: str) -> str | None:
        return next((row["value"] for row in self.select("KV", key)), None)

    def write(self, key: str, value: str) -> None:
        delete = {"op": "delete", "table": "KV", "where": [["key", "==", key]]}
        self.transact(delete, insert("KV", key=key, value=value))

    def cas(self, key: str, expected: str | None, value: str) -> bool:
        if expected is None:
            return self.create(key, value)
        where = [["key", "==", key], ["value", "==", expected]]
        update = {"op": "update", "table": "KV", "where": where, "row": {"value": value}}
        return bool(self.transact(update, TICK)[0]["count"])

    def create(self, key: str, value: str) -> bool:
        try:
            self.transact(insert("KV", key=key, value=value))
        except ordeal.Unknown as error:
            if "constraint violation" in str(error):
                return False
            raise
        return True

    def set_add(self, key: str, n: int) -> None:
        self.transact(insert("Item", key=key, n=n))

    def set_read(self, key: str) -> list[int]:
        return [row["n"] for row in self.select("Item", key)]

    def counter_add(self, key: str, n: int) -> None:
        self.set_add(key, n)

    def counter_read(self, key: str) -> int:
        return sum(self.set_read(key))

    def connected(self) -> bool:
        return bool(self.status("connected"))

    def leader(self) -> bool:
        return bool(self.status("leader"))

    def index(self) -> int:
        return self.status("index") or 0

    def status(self, column: str) -> Any:
        select = {"op": "select", "table": "Database", "where": [["name", "==", "kv"]], "columns": [column]}
        rows = self.transact(select, database="_Server")[0]["rows"]
        return rows[0][column] if rows else None

    def select(self, table: str, key: str) -> list[Json]:
        if self.reads == "leader" and not self.leader():
            raise ordeal.Failed("not the leader")
        operations: list[Json] = [{"op": "select", "table": table, "where": [["key", "==", key]]}]
        if self.reads == "commit":
            operations.append(TICK)
        return list(self.transact(*operations)[0]["rows"])

    def transact(self, *operations: Json, database: str = "kv") -> list[Json]:
        connection = self.connect()
        connection.sendall(json.dumps({"method": "transact", "params": [database, *operations], "id": 1}).encode())
        while (reply := self.receive(connection)).get("method") == "echo":
            connection.sendall(json.dumps({"result": [], "error": None, "id": reply["id"]}).encode())
        if reply["error"]:
            raise ordeal.Unknown(json.dumps(reply["error"]))
        for result in reply["result"]:
            if result and "error" in result:
                raise ordeal.Unknown(json.dumps(result))
        return list(reply["result"])

    def connect(self) -> socket.socket:
        if self.socket is None:
            try:
                self.socket = socket.create_connection(self.address, self.timeout)
            except OSError as error:
                raise ordeal.Failed(f"connect: {error}") from error
        return self.socket

    def receive(self, connection: socket.socket) -> Json:
        while True:
            try:
                message, end = json.JSONDecoder().raw_decode(self.received)
            except json.JSONDecodeError:
                data = connection.recv(1 << 20)
                if not data:
                    raise ordeal.Unknown("connection closed") from None
                self.received += data.decode()
            else:
                self.received = self.received[end:]
                return dict(message)
