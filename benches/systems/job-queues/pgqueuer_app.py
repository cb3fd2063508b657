"""PgQueuer on PostgreSQL. At most four jobs run at once, and one without a heartbeat for 5 s is retried."""

import asyncio
import signal
import sys
from datetime import timedelta

import asyncpg  # type: ignore[import-not-found]
import shop
from pgqueuer import AsyncpgDriver, Job, Queries, QueueManager  # type: ignore[import-not-found]

URL = "postgresql://postgres@db1"


async def install() -> None:
    connection = await asyncpg.connect(URL)
    await Queries(AsyncpgDriver(connection)).install()
    await connection.close()


async def submit(receipt: str) -> None:
    connection = await asyncpg.connect(URL, timeout=2, command_timeout=5)
    try:
        await Queries(AsyncpgDriver(connection)).enqueue("ship", receipt.encode())
    finally:
        await connection.close()


async def ship(job: Job) -> None:
    print("shipping", job.id)
    await shop.ship_async(job.payload.decode())


async def work() -> None:
    """Exits if the connection fails, and relies on being restarted."""
    manager = QueueManager(AsyncpgDriver(await asyncpg.connect(URL, timeout=5, command_timeout=10)))
    manager.entrypoint("ship", concurrency_limit=4, retry_timer=timedelta(seconds=5))(ship)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, manager.shutdown.set)
    await manager.run(dequeue_timeout=timedelta(seconds=2), batch_size=2)


if __name__ == "__main__":
    if "--create" in sys.argv:
        asyncio.run(install())
    shop.main(lambda receipt: asyncio.run(submit(receipt)), lambda: asyncio.run(work()))
