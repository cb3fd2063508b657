"""Huey with its SQL storage on PostgreSQL."""

import shop
from huey.contrib.sql_huey import SqlHuey  # type: ignore[import-not-found]
from peewee import PostgresqlDatabase  # type: ignore[import-untyped]

database = PostgresqlDatabase("postgres", host="db1", user="postgres", connect_timeout=2)
huey = SqlHuey("shop", database=database, results=False)
ship = huey.task()(shop.ship)


def submit(receipt: str) -> None:
    with database.connection_context():
        ship(receipt)


def work() -> None:
    huey.create_consumer(workers=2, max_delay=1).run()


if __name__ == "__main__":
    shop.main(submit, work)
