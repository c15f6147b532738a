"""The AMQP consumer of TestGaps."""

from itertools import islice

import pika

from calls import endpoint, serve

channel = pika.BlockingConnection(pika.URLParameters("amqp://{user}:{password}@{address}".format(**endpoint))).channel()
channel.basic_qos(prefetch_count=100)


def read(stream, count):
    """Returns the offsets of the next messages. All calls use one consumer, which starts at offset 0."""
    deliveries = channel.consume(stream, arguments={"x-stream-offset": 0})
    return [properties.headers["x-stream-offset"] for _, properties, _ in islice(deliveries, count)]


serve(globals())
