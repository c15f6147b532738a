"""A streamz job that knows only Kafka. It counts the orders in windows of one minute until it is stopped."""

import json
import signal
from collections import Counter

from streamz import Stream

KAFKA = {"bootstrap.servers": "127.0.0.1:9082", "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
         "sasl.username": "guest", "sasl.password": "guest"}


def count(totals: Counter, orders: list[bytes]) -> tuple[Counter, dict]:
    """Adds a batch of orders to the totals, and returns these with the windows that have changed."""
    added = Counter(json.loads(order)["time"][:5] for order in orders)
    totals = totals + added
    return totals, {minute: totals[minute] for minute in added}


job = (
    Stream.from_kafka_batched("orders", KAFKA | {"group.id": "count", "auto.offset.reset": "earliest"}, poll_interval=1)
    .accumulate(count, start=Counter(), returns_state=True)
    .map(json.dumps)
    .to_kafka("counts", KAFKA | {"enable.idempotence": True})
)
job.start()
signal.pause()
