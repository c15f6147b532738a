"""STOMP with stomp.py.

Usage: scenarios.py PORT TLS_PORT CA_FILE CERTIFICATE KEY
"""
import logging
import queue
import ssl
import sys

import stomp
from stomp.exception import ConnectFailedException

port, tls_port, authority, certificate, key = sys.argv[1:]
logging.disable(logging.CRITICAL)  # the library logs the failures that the scenarios provoke
# The library uses one TLS socket from two threads, so a session ticket of TLS 1.3 races with its CONNECT frame. It
# ignores the version in set_ssl.
stomp.transport.DEFAULT_SSL_VERSION = ssl.PROTOCOL_TLSv1_2


class Client(stomp.ConnectionListener):
    """A connection that collects what it receives."""

    def __init__(self, version=stomp.Connection12, login=("guest", "guest"), tls=None, **options):
        self.events = {name: queue.Queue() for name in ("message", "receipt", "error", "heartbeat", "closed")}
        address = [("127.0.0.1", int(port)) if tls is None else ("localhost", int(tls_port))]
        if version is not stomp.Connection10:
            options["vhost"] = "/"
        self.c = version(address, reconnect_attempts_max=1, **options)
        if tls is not None:
            self.c.set_ssl(address, ca_certs=authority, **tls)
        self.c.set_listener("test", self)
        self.c.connect(*login, wait=True)

    def on_connected(self, frame):
        self.connected = frame.headers

    def on_message(self, frame):
        self.events["message"].put(frame)

    def on_receipt(self, frame):
        self.events["receipt"].put(frame)

    def on_error(self, frame):
        self.events["error"].put(frame)

    def on_heartbeat(self):
        self.events["heartbeat"].put(None)

    def on_disconnected(self):
        self.events["closed"].put(None)

    def next(self, event="message"):
        return self.events[event].get(timeout=60)

    def do(self, command, *arguments, **options):
        """Calls a method of the connection, and waits for its receipt."""
        getattr(self.c, command)(*arguments, receipt="r", **options)
        self.next("receipt")

    def close(self):
        self.c.disconnect()
        self.next("closed")


def request(action):
    print(action, flush=True)
    sys.stdin.readline()


def versions():
    for name, version in ("1.0", stomp.Connection10), ("1.1", stomp.Connection11), ("1.2", stomp.Connection12):
        c = Client(version)
        assert c.connected["version"] == name, c.connected
        c.do("subscribe", "/queue/v" + name, id="s")
        c.do("send", "/queue/v" + name, "grüße")
        assert c.next().body == "grüße"
        c.close()


def headers_and_bodies():
    c = Client(auto_decode=False)
    c.do("subscribe", "/queue/bodies", id="s")
    body, sent = bytes(range(256)) * 4096, {"escaped": "a:line\nbreak\\", "correlation-id": "7", "persistent": "true"}
    c.do("send", "/queue/bodies", body, content_type="application/octet-stream", headers=dict(sent))
    m = c.next()
    assert m.body == body and sent.items() <= m.headers.items(), m.headers
    c.close()


def acknowledgements():
    c = Client()
    c.do("subscribe", "/queue/work", id="s", ack="client-individual", headers={"prefetch-count": "1"})
    for body in "123":
        c.do("send", "/queue/work", body)
    c.c.nack(c.next().headers["ack"])
    m = c.next()
    assert (m.body, m.headers["redelivered"]) == ("1", "true"), m
    c.c.ack(m.headers["ack"])
    assert c.next().body == "2"
    c.close()
    c = Client()
    c.do("subscribe", "/queue/work", id="s")
    assert {c.next().body, c.next().body} == {"2", "3"}  # the requeue may follow the new subscription
    c.close()


def transactions():
    c = Client()
    c.do("subscribe", "/queue/tx", id="s")
    for end in "abort", "commit":
        c.c.begin(end)
        c.c.send("/queue/tx", end, transaction=end)
        c.do(end, end)
    assert c.next().body == "commit"
    c.close()


def durable_topic():
    durable = {"durable": "true", "auto-delete": "false"}
    c = Client()
    c.do("subscribe", "/topic/news.*", id="reader", headers=dict(durable))
    c.close()
    c = Client()
    for topic in "sport.today", "news.today":
        c.do("send", "/topic/" + topic, topic)
    c.do("subscribe", "/topic/news.*", id="reader", headers=dict(durable))
    assert c.next().body == "news.today"
    c.do("unsubscribe", "reader", headers=dict(durable))
    c.close()


def request_response():
    server, c = Client(), Client()
    server.do("subscribe", "/queue/rpc", id="s")
    c.c.send("/queue/rpc", "ping", headers={"reply-to": "/temp-queue/replies"})
    server.c.send(server.next().headers["reply-to"], "pong")
    assert c.next().body == "pong"
    server.close()
    c.close()


def heartbeats():
    c = Client(heartbeats=(0, 1000), heart_beat_receive_scale=60)
    c.next("heartbeat")
    c.close()


def errors():
    c = Client()
    c.c.subscribe("/amq/queue/missing", id="s")
    assert c.next("error").headers["message"] == "not_found"
    c.next("closed")
    try:
        Client(login=("guest", "wrong"))
    except ConnectFailedException:
        return
    raise AssertionError("a wrong password was accepted")


def tls():
    for c in Client(tls={}), Client(login=(), tls={"cert_file": certificate, "key_file": key}):
        assert c.c.transport.socket.version() == "TLSv1.2"
        c.do("subscribe", "/topic/tls", id="s")
        c.do("send", "/topic/tls", "x" * 100_000)
        assert c.next().body == "x" * 100_000
        c.close()


def amqp_0_9_1():
    c = Client()
    c.do("subscribe", "/topic/reply.stomp", id="s")
    c.do("send", "/topic/request.stomp", "hello")
    request("reply-with-amqp")
    assert c.next().body == "hello to request.stomp"
    c.close()


for scenario in (versions, headers_and_bodies, acknowledgements, transactions, durable_topic, request_response,
                 heartbeats, errors, tls, amqp_0_9_1):
    scenario()
    print("ok", scenario.__name__.replace("_", "-"), flush=True)
