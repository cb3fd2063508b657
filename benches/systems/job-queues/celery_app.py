"""Celery on Redis, with late acknowledgement."""

import socket

import shop
from celery import Celery  # type: ignore[import-not-found]

app = Celery("shop", broker="redis://broker1")
app.conf.update(
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    broker_connection_retry_on_startup=True,
    broker_connection_max_retries=None,
    broker_transport_options={
        "socket_timeout": 5,
        "socket_connect_timeout": 2,
        "socket_keepalive": True,
        "socket_keepalive_options": {socket.TCP_KEEPIDLE: 5, socket.TCP_KEEPINTVL: 2, socket.TCP_KEEPCNT: 3},
    },
)
ship = app.task(shop.ship, name="ship")


def submit(receipt: str) -> None:
    ship.apply_async([receipt], retry=False)


def work() -> None:
    app.worker_main(["worker", "--concurrency=2", "--loglevel=INFO"])


if __name__ == "__main__":
    shop.main(submit, work)
