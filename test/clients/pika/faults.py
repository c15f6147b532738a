"""Checks that each fault action gives the same result in every repetition.

Arguments: AMQP address, HTTP address, repetitions. Rules apply to the virtual host "pika". While each rule
is in effect, a client of the virtual host "/" must work normally.
"""

import base64
import json
import sys
import threading
import urllib.request

import pika
from pika import exceptions

amqp, http, repetitions = sys.argv[1], sys.argv[2], int(sys.argv[3])
QUEUE, RULE, HOUR = "pika", "parameters/fault/pika/r", 3_600_000


def api(method, path, body=None):
    request = urllib.request.Request(
        f"http://{http}/api/{path}", body and json.dumps(body).encode(), method=method,
        headers={"Authorization": "Basic " + base64.b64encode(b"guest:guest").decode()})
    with urllib.request.urlopen(request) as response:
        return json.loads(response.read() or "null")


def connect(vhost="pika"):
    channel = pika.BlockingConnection(pika.URLParameters(f"amqp://guest:guest@{amqp}/{vhost}")).channel()
    channel.confirm_delivery()
    channel.queue_declare(QUEUE, durable=True)
    return channel


def publish(channel, *bodies):
    for body in bodies:
        channel.basic_publish("", QUEUE, body, pika.BasicProperties(delivery_mode=2), mandatory=True)


def text(delivery, body):
    return body.decode() + "*" * delivery.redelivered


def drain(channel):
    got = []
    while (message := channel.basic_get(QUEUE))[0]:
        got.append(text(message[0], message[2]))
        channel.basic_ack(message[0].delivery_tag)
    return " ".join(got)


def ready():
    return observer.queue_declare(QUEUE, passive=True).method.message_count


def check_other_vhost():
    channel = connect("%2F")
    publish(channel, "a", "b", "c")
    assert drain(channel) == "a b c"
    channel.connection.close()


def inject(on, do, **rule):
    """Fails the second matching event."""
    api("PUT", RULE, {"value": {"on": on, "do": do, "skip": 1, "times": 1, **rule}})
    check_other_vhost()


def raises(kind, action):
    try:
        action()
    except kind as error:
        return error
    raise AssertionError(f"no {kind.__name__}")


def while_publishing(channel, observe):
    """Publishes a and b. Calls observe and ends the fault while the second publish waits."""
    publish(channel, "a")
    publisher = threading.Thread(target=publish, args=(channel, "b"))
    publisher.start()
    while not api("GET", "leveret/faults/pika")["rules"][0]["hits"]:
        pass
    check_other_vhost()
    observe()
    assert publisher.is_alive()
    api("DELETE", RULE)
    publisher.join()


def settle():
    api("POST", "leveret/clock/advance", {"ms": 0})


def nack(channel):
    inject("publish", "nack")
    raises(exceptions.NackError, lambda: publish(channel, "a", "b"))
    publish(channel, "c")
    return "a c"


def return_(channel):
    inject("publish", "return")
    returned = raises(exceptions.UnroutableError, lambda: publish(channel, "a", "b")).messages
    assert [(m.method.reply_code, m.body) for m in returned] == [(312, b"b")]
    return "a"


def delay_confirm(channel):
    def stored():
        settle()
        assert ready() == 2

    inject("publish", "delay-confirm", ms=HOUR)
    while_publishing(channel, stored)
    return "a b"


def drop_before_confirm(channel):
    inject("publish", "drop-before-confirm")
    publish(channel, "a")
    assert "reset" in str(raises(exceptions.StreamLostError, lambda: publish(channel, "b")))
    return "a b"


def close_channel(channel):
    inject("publish", "close-channel")
    assert raises(exceptions.ChannelClosedByBroker, lambda: publish(channel, "a", "b")).reply_code == 406
    return "a"


def block(channel):
    def not_stored():
        settle()
        assert ready() == 1

    events = []
    channel.connection.add_on_connection_blocked_callback(lambda *_: events.append("blocked"))
    channel.connection.add_on_connection_unblocked_callback(lambda *_: events.append("unblocked"))
    inject("publish", "block", ms=HOUR)
    while_publishing(channel, not_stored)
    channel.connection.process_data_events()
    assert events == ["blocked", "unblocked"], events
    return "a b"


def cancel_consumer(channel):
    publish(channel, "a", "b", "c")
    inject("deliver", "cancel-consumer")
    assert [body for _, _, body in channel.consume(QUEUE)] == [b"a", b"b"]
    channel.basic_ack(2, multiple=True)
    return "c"


def drop_connection(channel):
    publish(channel, "a", "b", "c")
    inject("deliver", "drop-connection")
    raises(exceptions.StreamLostError, lambda: list(channel.consume(QUEUE)))
    return "a* b* c"


def freeze(channel):
    publish(channel, "a", "b", "c")
    inject("deliver", "freeze", ms=HOUR)
    deliveries = channel.consume(QUEUE)
    assert [next(deliveries)[2], next(deliveries)[2]] == [b"a", b"b"]
    check_other_vhost()
    settle()
    channel.connection.process_data_events()
    assert channel.get_waiting_message_count() == 0
    api("DELETE", RULE)
    assert next(deliveries)[2] == b"c"
    channel.basic_ack(3, multiple=True)
    return ""


def redeliver(channel):
    publish(channel, "a", "b", "c")
    inject("ack", "redeliver")
    assert drain(channel) == "a b b* c"
    return ""


def refuse(channel):
    api("PUT", RULE, {"value": {"on": "connect", "do": "refuse", "match": "^guest$", "times": 1}})
    check_other_vhost()
    assert "(530)" in str(raises(exceptions.AMQPConnectionError, connect))
    connect().connection.close()
    return ""


def header(channel):
    fails = pika.BasicProperties(headers={"x-fault": "nack"})
    raises(exceptions.NackError, lambda: channel.basic_publish("", QUEUE, "a", fails))
    publish(channel, "b")
    return "b"


observer = connect()
for scenario in (nack, return_, delay_confirm, drop_before_confirm, close_channel, block, cancel_consumer,
                 drop_connection, freeze, redeliver, refuse, header):
    for repetition in range(repetitions):
        victim = connect()
        remaining = scenario(victim)
        if victim.connection.is_open:
            victim.connection.close()
        left = drain(observer)
        assert left == remaining, f"{scenario.__name__}, repetition {repetition}: the queue has {left!r}"
    print("ok", scenario.__name__.strip("_").replace("_", "-"), flush=True)
