"""aio-pika on RabbitMQ: a durable queue, publisher confirms, and a robust connection for the consumer."""

import asyncio

import aio_pika  # type: ignore[import-not-found]
import shop

URL = "amqp://guest:guest@broker1/?heartbeat=10"


async def submit(receipt: str) -> None:
    async with asyncio.timeout(5), await aio_pika.connect(URL) as connection:
        channel = await connection.channel()
        await channel.declare_queue("orders", durable=True)
        message = aio_pika.Message(receipt.encode(), delivery_mode=aio_pika.DeliveryMode.PERSISTENT)
        await channel.default_exchange.publish(message, routing_key="orders")


async def ship(message: aio_pika.IncomingMessage) -> None:
    async with message.process(requeue=True):
        await shop.ship_async(message.body.decode())


async def work() -> None:
    async with await aio_pika.connect_robust(URL, timeout=5) as connection:
        channel = await connection.channel()
        await channel.set_qos(prefetch_count=4)
        queue = await channel.declare_queue("orders", durable=True)
        await queue.consume(ship)
        await asyncio.Future()


if __name__ == "__main__":
    shop.main(lambda receipt: asyncio.run(submit(receipt)), lambda: asyncio.run(work()))
