"""Scheduled delivery: the broker keeps each message until the time in its header.

The consumer is an ordinary consumer. It never holds a message that is not due.
"""

import os
from datetime import datetime, timedelta, timezone

import pika

URL = os.environ.get("AMQP_URL", "amqp://guest:guest@localhost:5672/%2F")
QUEUE = "example.reminders"
REMINDERS = {"second reminder": 2, "first reminder": 1, "welcome": 0}  # seconds from now


def main() -> None:
    with pika.BlockingConnection(pika.URLParameters(URL)) as connection:
        channel = connection.channel()
        channel.queue_declare(QUEUE, durable=True, arguments={
            "x-queue-type": "quorum",
            "x-schedule-header": "send-at",
        })
        channel.confirm_delivery()
        for text, seconds in REMINDERS.items():
            due = datetime.now(timezone.utc) + timedelta(seconds=seconds)
            headers = {"send-at": due.isoformat(timespec="milliseconds")}
            channel.basic_publish("", QUEUE, text.encode(), pika.BasicProperties(delivery_mode=2, headers=headers))

        for count, (delivery, properties, body) in enumerate(channel.consume(QUEUE), start=1):
            due = datetime.fromisoformat(properties.headers["send-at"])
            print(f"{body.decode()}:", "due" if datetime.now(timezone.utc) >= due else "early")
            channel.basic_ack(delivery.delivery_tag)
            if count == len(REMINDERS):
                break
        channel.cancel()


if __name__ == "__main__":
    main()
