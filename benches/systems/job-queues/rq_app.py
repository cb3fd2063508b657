"""RQ on Redis, with retries. The web service logs the sizes of the registries, as a dashboard would show them."""

import sys
import threading
import time

import shop
from redis import Redis, RedisError  # type: ignore[import-not-found]
from rq import Queue, Retry, Worker  # type: ignore[import-not-found]

# The timeout exceeds the worker's blocking read, which lasts 15 s less than its TTL.
redis = Redis("broker1", socket_connect_timeout=2, socket_timeout=20)
queue = Queue("orders", connection=redis)


def submit(receipt: str) -> None:
    queue.enqueue(shop.ship, receipt, retry=Retry(max=100), job_timeout=10)


def monitor() -> None:
    """Counting a registry also cleans it up, which a worker does only every few minutes."""
    while True:
        try:
            print(f"registries: {queue.started_job_registry.count} started, {queue.failed_job_registry.count} failed")
        except RedisError as error:
            print(error)
        time.sleep(5)


def work() -> None:
    Worker([queue], connection=redis, default_worker_ttl=30, job_monitoring_interval=5).work()


if __name__ == "__main__":
    if sys.argv[1] == "web":
        threading.Thread(target=monitor, daemon=True).start()
    shop.main(submit, work)
