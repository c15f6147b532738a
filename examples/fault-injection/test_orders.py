"""Tests of an application's failure handling, against a broker that runs with --testing.

Each test gets its own virtual host, sets a fault rule, runs the application and checks the outcome.
"""

import base64
import json
import os
import unittest
import urllib.request

import pika

AMQP_URL = os.environ.get("AMQP_URL", "amqp://guest:guest@localhost:5672/%2F")
HTTP_URL = os.environ.get("HTTP_URL") or os.environ.get("MANAGEMENT_URL", "http://localhost:15672")
VHOST = "example.faults"
HOUR_MS = 3_600_000


def connect() -> pika.BlockingConnection:
    parameters = pika.URLParameters(AMQP_URL)
    parameters.virtual_host = VHOST
    return pika.BlockingConnection(parameters)


# The application under test.

def place_order(order_id: str) -> None:
    """Publish an order until the broker confirms it."""
    for _ in range(5):
        try:
            with connect() as connection:
                channel = connection.channel()
                channel.confirm_delivery()
                channel.basic_publish("", "orders", order_id.encode(), mandatory=True)
            return
        except pika.exceptions.AMQPError:
            continue
    raise RuntimeError(f"order {order_id} was not confirmed")


def ship_orders() -> list[str]:
    """Ship each waiting order once, however often it is delivered."""
    shipped = []
    with connect() as connection:
        channel = connection.channel()
        while True:
            delivery, _, body = channel.basic_get("orders")
            if delivery is None:
                return shipped
            if body.decode() not in shipped:
                shipped.append(body.decode())
            channel.basic_ack(delivery.delivery_tag)


# The tests.

def api(method: str, path: str, body=None):
    request = urllib.request.Request(
        f"{HTTP_URL}/api/{path}", None if body is None else json.dumps(body).encode(), method=method,
        headers={"Authorization": "Basic " + base64.b64encode(b"guest:guest").decode(),
                 "Content-Type": "application/json"})
    with urllib.request.urlopen(request) as response:
        return json.loads(response.read() or "null")


class OrderTest(unittest.TestCase):
    def setUp(self):
        api("PUT", f"vhosts/{VHOST}")
        self.addCleanup(api, "DELETE", f"vhosts/{VHOST}")  # also deletes the rules
        api("PUT", f"permissions/{VHOST}/guest", {"configure": ".*", "write": ".*", "read": ".*"})
        connection = connect()
        self.addCleanup(connection.close)
        self.channel = connection.channel()
        self.channel.queue_declare("orders", durable=True)

    def inject(self, **rule):
        api("PUT", f"parameters/fault/{VHOST}/test", {"value": rule})

    def hits(self) -> int:
        return api("GET", f"leveret/faults/{VHOST}")["rules"][0]["hits"]

    def waiting(self, queue: str) -> int:
        return self.channel.queue_declare(queue, passive=True).method.message_count

    def test_nacked_order_is_sent_again(self):
        self.inject(on="publish", match="^orders$", times=2, do="nack")
        place_order("a")
        self.assertEqual(self.hits(), 2)
        self.assertEqual(ship_orders(), ["a"])

    def test_lost_confirm_ships_one_order(self):
        self.inject(on="publish", match="^orders$", times=1, do="drop-before-confirm")
        place_order("a")
        self.assertEqual(self.waiting("orders"), 2)  # the broker had stored the first attempt
        self.assertEqual(ship_orders(), ["a"])

    def test_redelivered_order_is_shipped_once(self):
        place_order("a")
        place_order("b")
        self.inject(on="ack", match="^orders$", times=1, do="redeliver")
        self.assertEqual(ship_orders(), ["a", "b"])
        self.assertEqual(self.hits(), 1)

    def test_payment_is_dead_lettered_after_a_day_of_retries(self):
        self.channel.queue_declare("payments.dlq", durable=True)
        self.channel.queue_declare("payments", durable=True, arguments={
            "x-queue-type": "quorum", "x-delayed-retry-min": HOUR_MS, "x-delayed-retry-max": HOUR_MS,
            "x-delivery-limit": 24, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "payments.dlq"})
        self.channel.confirm_delivery()
        self.channel.basic_publish("", "payments", b"a")
        for _ in range(25):
            delivery, _, _ = self.channel.basic_get("payments")
            self.channel.basic_reject(delivery.delivery_tag, requeue=True)
            self.assertEqual(self.waiting("payments"), 0)  # also waits until the broker has the rejection
            api("POST", "leveret/clock/advance", {"ms": HOUR_MS})
        self.assertEqual(self.waiting("payments.dlq"), 1)


if __name__ == "__main__":
    unittest.main()
