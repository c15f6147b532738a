"""Rate and concurrency limits that hold across all workers.

Four workers call an API that allows ten requests per second, two at a time. The workers know nothing about the limits.
"""

import functools
import os
import time

import pika
from pika.adapters.blocking_connection import BlockingChannel

URL = os.environ.get("AMQP_URL", "amqp://guest:guest@localhost:5672/%2F")
QUEUE = "example.api-calls"
JOBS, WORKERS = 11, 4


def main() -> None:
    with pika.BlockingConnection(pika.URLParameters(URL)) as connection:
        channel = connection.channel()
        channel.queue_declare(QUEUE, durable=True, arguments={
            "x-queue-type": "quorum",
            "x-delivery-rate": 10,
            "x-delivery-rate-period": 1000,
            "x-max-in-flight": 2,
        })
        channel.confirm_delivery()
        for job in range(JOBS):
            channel.basic_publish("", QUEUE, str(job).encode(), pika.BasicProperties(delivery_mode=2))

        starts: list[float] = []
        running: set[bytes] = set()
        most_running = 0

        def finish(worker: BlockingChannel, tag: int, job: bytes) -> None:
            running.remove(job)
            worker.basic_ack(tag)  # the acknowledgement frees the slot

        def start(worker: BlockingChannel, delivery, _properties, job: bytes) -> None:
            nonlocal most_running
            starts.append(time.monotonic())
            running.add(job)
            most_running = max(most_running, len(running))
            seconds = 0.35 if int(job) < 3 else 0.01  # the first calls are slow
            connection.call_later(seconds, functools.partial(finish, worker, delivery.delivery_tag, job))

        began = time.monotonic()
        for _ in range(WORKERS):
            connection.channel().basic_consume(QUEUE, start)
        while len(starts) < JOBS or running:
            connection.process_data_events(time_limit=0.1)

        print(f"{len(starts)} calls by {WORKERS} workers")
        print("at most 10 per second:", starts[-1] - began >= (JOBS - 1) / 10)
        print("at most 2 at a time:", most_running <= 2)


if __name__ == "__main__":
    main()
