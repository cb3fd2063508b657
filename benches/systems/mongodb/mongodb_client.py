"""A client of one MongoDB node. Each key is a document."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import ordeal
import pymongo  # type: ignore[import-not-found, unused-ignore]

# A node gives this code before it writes. One that steps down during a write gives others.
NOT_WRITABLE_PRIMARY = 10107


@contextmanager
def refusals() -> Iterator[None]:
    """Reports the errors after which nothing was written as failures."""
    try:
        yield
    except pymongo.errors.ServerSelectionTimeoutError as error:
        raise ordeal.Failed("no connection") from error
    except pymongo.errors.NotPrimaryError as error:
        # A failed write concern has no `ok`, and its write may survive.
        if error.details.get("code") == NOT_WRITABLE_PRIMARY and error.details.get("ok") == 0:
            raise ordeal.Failed("not primary") from error
        raise ordeal.Unknown(error.details.get("errmsg")) from error


class Client:
    def __init__(
        self, host: str, port: int, timeout: float, write_concern: str = "majority", read_concern: str = "linearizable"
    ) -> None:
        self.node = pymongo.MongoClient(
            host,
            port,
            directConnection=True,
            retryReads=False,
            retryWrites=False,
            timeoutMS=round(timeout * 1000),
            w=int(write_concern) if write_concern.isdigit() else write_concern,
            readConcernLevel=read_concern,
        )
        self.values = self.node.test.values

    def close(self) -> None:
        self.node.close()

    def is_primary(self) -> bool:
        return bool(self.node.admin.command("hello")["isWritablePrimary"])

    def read(self, key: str) -> str | None:
        with refusals():
            document = self.values.find_one({"_id": key})
        return document["value"] if document else None

    def write(self, key: str, value: str) -> None:
        with refusals():
            self.values.update_one({"_id": key}, {"$set": {"value": value}}, upsert=True)

    def delete(self, key: str) -> None:
        with refusals():
            self.values.delete_one({"_id": key})

    def append(self, key: str, value: str) -> None:
        joined = {"$concat": [{"$ifNull": ["$value", ""]}, {"$literal": value}]}
        with refusals():
            self.values.update_one({"_id": key}, [{"$set": {"value": joined}}], upsert=True)

    def cas(self, key: str, expected: str | None, value: str) -> bool:
        with refusals():
            if expected is None:
                result = self.values.update_one({"_id": key}, {"$setOnInsert": {"value": value}}, upsert=True)
                return result.upserted_id is not None
            result = self.values.update_one({"_id": key, "value": expected}, {"$set": {"value": value}})
        return bool(result.matched_count == 1)
