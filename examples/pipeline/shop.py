"""An application that knows only AMQP. It publishes orders, and then reads the counts that count.py writes back."""

import json
import zlib

import pika

CUSTOMERS = ["ann", "bob", "eve", "joe", "kim", "sue"]
PARTITIONS = 3
ORDERS = 300

with pika.BlockingConnection(pika.URLParameters("amqp://guest:guest@localhost:5682/%2F")) as connection:
    channel = connection.channel()
    channel.confirm_delivery()
    for n in range(ORDERS):
        minute, second = divmod(n // 2, 60)  # two orders per second
        order = {"time": f"09:{minute:02}:{second:02}", "customer": CUSTOMERS[n % 6], "cents": 100 * (1 + n % 6)}
        # The routing key of a super stream's partition is its number. A customer's orders stay in one partition.
        partition = zlib.crc32(order["customer"].encode()) % PARTITIONS
        channel.basic_publish("orders", str(partition), json.dumps(order).encode(), mandatory=True)
    print(f"published {ORDERS} orders")

    counts = {}
    channel.basic_qos(prefetch_count=100)
    for delivery, _, body in channel.consume("counts-0", arguments={"x-stream-offset": "first"}, inactivity_timeout=120):
        if delivery is None:
            raise SystemExit("no counts have arrived for two minutes; check that count.py is running")
        counts.update(json.loads(body))  # a later count of a window replaces the earlier one
        channel.basic_ack(delivery.delivery_tag)
        if sum(counts.values()) >= ORDERS:
            break
    for minute, count in sorted(counts.items()):
        print(f"{minute} had {count} orders")
