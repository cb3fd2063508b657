"""A key-value server on PySyncObj, with one line of JSON for each operation and each result.

Usage: pysyncobj_server.py IP CLIENT_PORT log|local SELF_ADDRESS [ADDRESS ...] [SETTING=VALUE ...]

The third argument says how reads are served. Settings are those of `SyncObjConf`, as Python literals.
"""

import json
import logging
import sys
from ast import literal_eval
from contextlib import suppress
from queue import Empty, SimpleQueue
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread
from typing import Any

import ordeal
import pysyncobj  # type: ignore[import-not-found, import-untyped, unused-ignore]

LOG = logging.getLogger(__name__)
REASONS = {code: name for name, code in vars(pysyncobj.FAIL_REASON).items() if name.isupper()}
# The command entered no log, or (DISCARDED) another one was committed at its index. LEADER_CHANGED is not among them:
# it means that the leader changed before it answered a forwarded command, which may still be committed.
DEFINITE_FAILURES = {"QUEUE_FULL", "MISSING_LEADER", "NOT_LEADER", "DISCARDED"}
# The library never calls back for a command that is lost on its way to the leader, or covered by a snapshot.
CALLBACK_TIMEOUT_SECONDS = 30


class Store(pysyncobj.SyncObj, ordeal.Store):  # type: ignore[misc, unused-ignore]
    """The replicated state machine. Snapshots hold the attributes that are set after `SyncObj.__init__`."""

    def __init__(self, addresses: list[str], settings: dict[str, object]) -> None:
        me = addresses[0]
        super().__init__(me, [a for a in addresses if a != me], pysyncobj.SyncObjConf(autoTick=False, **settings))
        self.strings: dict[str, str] = {}

    def read(self, key: str) -> str | None:
        return self.strings.get(key)

    def write(self, key: str, value: str) -> None:
        self.strings[key] = value

    def delete(self, key: str) -> None:
        self.strings.pop(key, None)

    @pysyncobj.replicated  # type: ignore[misc, untyped-decorator, unused-ignore]
    def submit(self, op: dict[str, Any]) -> object:
        """Appends an operation to the log. Every replica performs it once it is committed."""
        return ordeal.perform(self, op)

    # The library logs neither of these events, and has no hook for them.
    def _SyncObj__deleteEntriesTo(self, index: int) -> None:
        super()._SyncObj__deleteEntriesTo(index)
        LOG.info("compacted the log up to %d", index)

    def _SyncObj__loadDumpFile(self, clearJournal: bool) -> None:
        super()._SyncObj__loadDumpFile(clearJournal)
        LOG.info("installed a snapshot" if clearJournal else "loaded its own snapshot")


class Server(ThreadingTCPServer):
    """Serves each client on a thread of its own."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, address: tuple[str, int], store: Store, local_reads: bool) -> None:
        super().__init__(address, Handler)
        self.store = store
        self.local_reads = local_reads
        self.status = "starting"

    def answer(self, op: dict[str, Any]) -> dict[str, object]:
        if op["f"] == "status":
            return {"type": "ok", "value": self.status}
        if op["f"] == "read" and self.local_reads:
            return {"type": "ok", "value": ordeal.perform(self.store, op)}
        results: SimpleQueue[tuple[object, str]] = SimpleQueue()
        self.store.submit(op, callback=lambda value, code: results.put((value, REASONS[code])))
        try:
            value, reason = results.get(timeout=CALLBACK_TIMEOUT_SECONDS)
        except Empty:
            return {"type": "unknown", "error": "no callback"}
        if reason == "SUCCESS":
            return {"type": "ok", "value": value}
        return {"type": "fail" if reason in DEFINITE_FAILURES else "unknown", "error": reason}

    def tick_forever(self) -> None:
        """Replaces the library's tick thread, so that role and term are read together between two ticks."""
        store = self.store
        while True:
            try:
                store.doTick(store.conf.appendEntriesPeriod / 2)
            except Exception:
                # The library's own thread also logs the error and continues.
                LOG.exception("failed _onTick")
            role = f"leader={store._isLeader()} term={store.raftCurrentTerm}"
            if role not in self.status:
                LOG.info("%s", role)
            self.status = f"{role} ready={store.isReady()} applied={store.raftLastApplied}"


class Handler(StreamRequestHandler):
    server: Server

    def handle(self) -> None:
        with suppress(OSError):
            for line in self.rfile:
                if line.endswith(b"\n"):
                    op = json.loads(line)
                    self.wfile.write(json.dumps({"id": op.get("id"), **self.server.answer(op)}).encode() + b"\n")


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s")
    ip, port, reads, *rest = sys.argv[1:]
    settings = {name: literal_eval(value) for name, value in (arg.split("=") for arg in rest if "=" in arg)}
    store = Store([arg for arg in rest if "=" not in arg], settings)
    server = Server((ip, int(port)), store, local_reads=reads == "local")
    Thread(target=server.serve_forever, daemon=True).start()
    server.tick_forever()


if __name__ == "__main__":
    main()
