"""Taskiq on a Redis stream. A message that stays unacknowledged for 5 s is delivered again."""

import asyncio
import os
import threading

import shop
from taskiq_redis import RedisStreamBroker  # type: ignore[import-not-found]

# Older releases lack this option.
options = {"unacknowledged_lock_timeout": float(seconds)} if (seconds := os.environ.get("LOCK_TIMEOUT")) else {}
broker = RedisStreamBroker(
    "redis://broker1", consumer_id="0", idle_timeout=5000, socket_connect_timeout=2, socket_timeout=5, **options
)
ship = broker.register_task(shop.ship_async, task_name="ship")
# The broker's connections belong to one event loop, which the threads of the web service share.
loop = asyncio.new_event_loop()


def submit(receipt: str) -> None:
    asyncio.run_coroutine_threadsafe(ship.kiq(receipt), loop).result()


def work() -> None:
    os.execvp("taskiq", ["taskiq", "worker", "taskiq_app:broker", "--workers=1"])


if __name__ == "__main__":
    threading.Thread(target=loop.run_forever, daemon=True).start()
    shop.main(submit, work)
