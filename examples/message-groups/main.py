"""Message groups: order per key with parallel workers, and fairness between tenants."""

import os
from collections import defaultdict

import pika

URL = os.environ.get("AMQP_URL", "amqp://guest:guest@localhost:5672/%2F")


def fill(connection: pika.BlockingConnection, queue: str, mode: str, messages: list[tuple[str, str]]) -> None:
    """Declare a queue that groups messages by their header "customer", and publish (customer, body) pairs."""
    with connection.channel() as channel:
        channel.queue_declare(queue, durable=True, arguments={
            "x-queue-type": "quorum",
            "x-group-by": "header:customer",
            "x-group-mode": mode,
        })
        channel.confirm_delivery()
        for customer, body in messages:
            properties = pika.BasicProperties(delivery_mode=2, headers={"customer": customer})
            channel.basic_publish("", queue, body.encode(), properties)


def ordered(connection: pika.BlockingConnection) -> None:
    """Three workers process each customer's events in order, although one event fails at first."""
    events = [(customer, event) for customer in ("ada", "bob") for event in ("created", "paid", "shipped")]
    fill(connection, "example.order-events", "ordered", events)
    processed = defaultdict(list)

    def on_message(channel, delivery, properties, body: bytes) -> None:
        if body == b"paid" and not delivery.redelivered:
            channel.basic_reject(delivery.delivery_tag, requeue=True)  # "shipped" waits for the retry
            return
        processed[properties.headers["customer"]].append(body.decode())
        channel.basic_ack(delivery.delivery_tag)

    for _ in range(3):
        connection.channel().basic_consume("example.order-events", on_message)
    while sum(map(len, processed.values())) < len(events):
        connection.process_data_events(time_limit=0.1)
    for customer, done in sorted(processed.items()):
        print(f"ordered, {customer}:", ", ".join(done))


def fair(connection: pika.BlockingConnection) -> None:
    """The two jobs of a small customer do not wait behind the 50 jobs that a large one published first."""
    jobs = [("large", "export")] * 50 + [("small", "export")] * 2
    fill(connection, "example.exports", "fair", jobs)
    served = []
    with connection.channel() as channel:
        channel.basic_qos(prefetch_count=1)  # the broker can only reorder messages that it has not delivered
        for delivery, properties, _ in channel.consume("example.exports"):
            served.append(properties.headers["customer"])
            channel.basic_ack(delivery.delivery_tag)
            if len(served) == len(jobs):
                break
    print("fair:", ", ".join(served[:6]), "...")


def main() -> None:
    with pika.BlockingConnection(pika.URLParameters(URL)) as connection:
        ordered(connection)
        fair(connection)


if __name__ == "__main__":
    main()
