"""SAQ on PostgreSQL, with retries. A sweep every 5 s finds abandoned jobs."""

import asyncio
import sys
from typing import Any

import shop
from saq import Worker  # type: ignore[import-not-found]
from saq.queue.postgres import PostgresQueue  # type: ignore[import-not-found]

URL = "postgresql://postgres@db1?connect_timeout=2"


async def install() -> None:
    queue = PostgresQueue(url=URL, min_size=1)
    await queue.connect()
    await queue.disconnect()


async def submit(receipt: str) -> None:
    queue = PostgresQueue(url=URL, min_size=1)
    try:
        async with asyncio.timeout(5):
            await queue.connect()
            await queue.enqueue("ship", receipt=receipt, retries=100)
    finally:
        await queue.disconnect()


async def ship(_context: dict[str, Any], *, receipt: str) -> None:
    await shop.ship_async(receipt)


async def work() -> None:
    queue = PostgresQueue(url=URL)
    await queue.connect()
    await Worker(queue, [("ship", ship)], concurrency=4, timers={"sweep": 5}).start()


if __name__ == "__main__":
    if "--create" in sys.argv:
        asyncio.run(install())
    shop.main(lambda receipt: asyncio.run(submit(receipt)), lambda: asyncio.run(work()))
