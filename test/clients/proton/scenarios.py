"""AMQP 1.0 with Qpid Proton's blocking and event APIs. pika declares the topology and is the AMQP 0-9-1 peer.

Usage: scenarios.py PORT TLS_PORT CA_FILE CERTIFICATE KEY"""

import sys
import uuid

import pika
from proton import (UNDESCRIBED, Array, ConnectionException, Data, Delivery, Described, Message, SSLDomain, Timeout,
                    int32, symbol, timestamp, ulong)
from proton.handlers import MessagingHandler
from proton.reactor import AtMostOnce, Container, Filter, LinkOption
from proton.utils import BlockingConnection, LinkDetached

port, tls_port, authority, certificate, key = sys.argv[1:]
ANONYMOUS_URL, URL = f"amqp://127.0.0.1:{port}", f"amqp://guest:guest@127.0.0.1:{port}"
PATIENCE = 60  # seconds

peer = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", int(port), heartbeat=0)).channel()
peer.confirm_delivery()


def step(scenario):
    scenario()
    print("ok", scenario.__name__.replace("_", "-"), flush=True)


def equal(got, want):
    assert got == want, f"got {got!r:.500}, want {want!r:.500}"


def fails(kind, text, action):
    try:
        action()
    except kind as error:
        assert text in str(error), f"{error} does not contain {text}"
    else:
        raise AssertionError(f"no {kind.__name__} with {text}")


def declare(name, kind="classic", arguments=None):
    peer.queue_declare(name, durable=True, arguments={"x-queue-type": kind, **(arguments or {})})
    return "/queues/" + name


def connect(url=URL, **options):
    return BlockingConnection(url, timeout=PATIENCE, **options)


def take(receiver):
    message = receiver.receive()
    receiver.accept()
    return message


def round_trip(connection, target, source=None, **fields):
    """Sends a message to target, and checks that it arrives from source."""
    receiver = connection.create_receiver(source or target, name=str(uuid.uuid4()))
    sender = connection.create_sender(target, name=str(uuid.uuid4()))
    sent = Message(**{"body": f"for {target}", **fields})
    sender.send(sent)
    equal(take(receiver).body, sent.body)
    sender.close()
    receiver.close()


class Scenario(MessagingHandler):
    """An event handler that runs until it calls finish, and fails on any error."""

    def run(self):
        container = Container(self)
        self.finished, self.timer = False, container.schedule(PATIENCE, self)
        container.run()
        assert self.finished, "the container stopped early"

    def finish(self, event):
        self.finished = True
        self.timer.cancel()
        event.connection.close()

    def on_timer_task(self, event):
        raise AssertionError(f"{type(self).__name__} timed out")

    def on_link_error(self, event):
        raise AssertionError(event.link.remote_condition)

    def on_session_error(self, event):
        raise AssertionError(event.session.remote_condition)

    def on_connection_error(self, event):
        raise AssertionError(event.connection.remote_condition)


@step
def sasl():
    queue = declare("proton.sasl")
    for url, mechanism in (URL, "PLAIN"), (ANONYMOUS_URL, "ANONYMOUS"):
        connection = connect(url)
        equal(connection.conn.transport.sasl().mech, mechanism)
        round_trip(connection, queue)
        connection.close()
    fails(ConnectionException, "amqp:unauthorized-access", lambda: connect(URL.replace(":guest", ":wrong")))


@step
def addresses():
    connection = connect()
    declare("proton a/b")
    queue = "/queues/proton%20a%2Fb"
    peer.queue_bind("proton a/b", "amq.direct", "proton key")
    peer.queue_bind("proton a/b", "amq.fanout")
    round_trip(connection, queue)
    round_trip(connection, "/exchanges/amq.direct/proton%20key", queue)
    round_trip(connection, "/exchanges/amq.fanout", queue)
    round_trip(connection, None, queue, address=queue)
    fails(LinkDetached, "amqp:not-found", lambda: connection.create_sender("/queues/proton.missing"))
    fails(LinkDetached, "amqp:not-found", lambda: connection.create_receiver("/queues/proton.missing"))
    round_trip(connection, queue)  # the session has survived
    connection.close()


@step
def addresses_v1():
    connection = connect()
    round_trip(connection, "proton.v1")  # declares the queue
    round_trip(connection, "/queue/proton.v1", "/amq/queue/proton.v1")
    round_trip(connection, "/queue", "proton.v1", subject="proton.v1")
    round_trip(connection, "/topic/proton.eu", "/topic/proton.*")
    round_trip(connection, "/exchange/amq.direct", "/exchange/amq.direct/proton.v1", subject="proton.v1")
    connection.close()


@step
def sections():
    connection, queue = connect(), declare("proton.sections")
    sender, receiver = connection.create_sender(queue), connection.create_receiver(queue)
    fields = dict(id=uuid.uuid4(), correlation_id=ulong(7), user_id=b"guest", subject="ünï", reply_to="/queues/r",
                  content_type="text/plain", creation_time=1700000000.5, group_id="g", group_sequence=3, durable=True,
                  priority=7, properties={"int": int32(-1), "time": timestamp(1), "none": None, "float": 1.5})
    for body in "text", b"\x00\xff", {"list": [1, None, symbol("s")]}, 42:
        sender.send(Message(body=body, annotations={symbol("x-opt-mine"): [1, 2]}, **fields))
        got = take(receiver)
        equal(got.body, body)
        equal({name: getattr(got, name) for name in fields}, fields)
        equal((got.annotations["x-opt-mine"], got.annotations["x-routing-key"]), ([1, 2], "proton.sections"))
    connection.close()


@step
def publisher_outcomes():
    connection = connect()
    queue = declare("proton.full", arguments={"x-max-length": 1, "x-overflow": "reject-publish"})
    sender = connection.create_sender(queue)
    unroutable = connection.create_sender("/exchanges/amq.direct/proton.nowhere")
    equal([link.send(Message(body="m"), error_states=[]).remote_state for link in (sender, sender, unroutable)],
          [Delivery.ACCEPTED, Delivery.REJECTED, Delivery.RELEASED])
    connection.close()


@step
def consumer_outcomes():
    connection = connect()
    dead = connection.create_receiver(declare("proton.dead"))
    queue = declare("proton.outcomes", "quorum",
                    {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "proton.dead"})
    sender, receiver = connection.create_sender(queue), connection.create_receiver(queue)

    def modify(undeliverable, note):
        state = receiver.fetcher.unsettled[0].local
        state.failed, state.undeliverable, state.annotations = True, undeliverable, {symbol("x-opt-note"): note}
        receiver.settle(Delivery.MODIFIED)

    sender.send(Message(body="job", durable=True))
    equal(receiver.receive().first_acquirer, True)
    receiver.release(delivered=False)
    got = receiver.receive()
    equal((got.first_acquirer, got.delivery_count), (False, 0))
    modify(False, "try again")
    got = receiver.receive()
    equal((got.delivery_count, got.annotations["x-opt-note"]), (1, "try again"))
    modify(True, "hopeless")
    got = take(dead)
    equal((got.body, got.annotations["x-opt-note"]), ("job", "hopeless"))
    sender.send(Message(body="poison", durable=True))
    receiver.receive()
    receiver.reject()
    got = take(dead)
    equal((got.body, got.annotations["x-first-death-reason"]), ("poison", "rejected"))
    connection.close()


class TemporaryQueue(LinkOption):
    def apply(self, link):
        link.source.capabilities.put_object(Array(UNDESCRIBED, Data.SYMBOL, symbol("temporary-queue")))


@step
def request_response():
    requests = declare("proton.requests")

    class Squares(Scenario):
        def on_start(self, event):
            connection, self.squares = event.container.connect(URL), {}
            self.relay = event.container.create_sender(connection, None)
            self.sender = event.container.create_sender(connection, requests)
            self.server = event.container.create_receiver(connection, requests)
            self.replies = event.container.create_receiver(connection, None, dynamic=True, options=TemporaryQueue())

        def on_link_opened(self, event):
            if event.receiver == self.replies:
                for n in range(5):
                    self.sender.send(Message(id=f"r{n}", reply_to=self.replies.remote_source.address, body=n))

        def on_message(self, event):
            m = event.message
            if event.receiver == self.server:
                self.relay.send(Message(address=m.reply_to, correlation_id=m.id, body=m.body ** 2))
                return
            self.squares[m.correlation_id] = m.body
            if len(self.squares) == 5:
                equal(self.squares, {f"r{n}": n * n for n in range(5)})
                self.finish(event)

    Squares().run()


@step
def many_messages():
    """Exceeds the link credit and the session window several times, with and without settlement."""
    count = 1500

    class Flood(Scenario):
        def __init__(self, queue, options):
            super().__init__(prefetch=50)
            self.queue, self.options, self.sent, self.accepted, self.received = queue, options, 0, 0, 0

        def on_start(self, event):
            connection = event.container.connect(URL)
            event.container.create_sender(connection, self.queue, options=self.options)
            event.container.create_receiver(connection, self.queue, options=self.options)

        def on_sendable(self, event):
            while event.sender.credit and self.sent < count:
                event.sender.send(Message(body=self.sent, durable=True))
                self.sent += 1

        def on_accepted(self, event):
            self.accepted += 1
            self.check(event)

        def on_message(self, event):
            equal(event.message.body, self.received)
            self.received += 1
            self.check(event)

        def check(self, event):
            if self.received == count and (self.options or self.accepted == count):
                self.finish(event)

    Flood(declare("proton.unsettled", "quorum"), None).run()
    Flood(declare("proton.settled"), AtMostOnce()).run()


@step
def drain():
    for kind in "classic", "quorum":
        connection, queue = connect(), declare("proton.drain." + kind, kind)
        sender = connection.create_sender(queue)
        for n in range(5):
            sender.send(Message(body=n, durable=True))
        receiver = connection.create_receiver(queue, credit=0)
        for credit, want in (2, [0, 1]), (10, [2, 3, 4]), (10, []):
            receiver.link.drain(credit)
            connection.wait(lambda: not receiver.link.draining() and not receiver.link.queued)
            equal((receiver.link.credit, [receiver.fetcher.pop().body for _ in range(receiver.fetcher.has_message)]),
                  (0, want))
        connection.close()


@step
def large_messages():
    queue, bodies = declare("proton.large"), [bytes(range(256)) * n for n in (4000, 1, 300)]

    class Large(Scenario):
        def on_start(self, event):
            self.sent = False
            session = event.container.connect(URL, max_frame_size=512).session()
            session.incoming_capacity = 4 * 512
            session.open()
            event.container.create_sender(session, queue)
            event.container.create_receiver(session, queue, handler=Reader(self)).flow(len(bodies))

        def on_sendable(self, event):
            if not self.sent:
                self.sent = [event.sender.send(Message(body=body, inferred=True)) for body in bodies]

    class Reader:
        """Reads each frame as it arrives, because the window is smaller than a message."""

        def __init__(self, scenario):
            self.scenario, self.encoded, self.bodies = scenario, b"", []

        def on_delivery(self, event):
            if not event.delivery.readable:
                return
            self.encoded += event.link.recv(event.delivery.pending) or b""
            if event.delivery.partial:
                return
            message = Message()
            message.decode(self.encoded)
            self.encoded = b""
            self.bodies.append(message.body)
            event.delivery.update(Delivery.ACCEPTED)
            event.delivery.settle()
            if len(self.bodies) == len(bodies):
                equal(self.bodies, bodies)
                self.scenario.finish(event)

    Large().run()


@step
def idle_timeout():
    """Proton closes a connection that is silent for heartbeat seconds."""
    connection = connect(heartbeat=4)
    assert connection.conn.transport.remote_idle_timeout > 0
    fails(Timeout, "", lambda: connection.wait(lambda: False, timeout=5))
    round_trip(connection, declare("proton.idle"))
    connection.close()


@step
def tls():
    queue = declare("proton.tls")
    for credentials, mechanism in ("guest:guest@", "PLAIN"), ("", "EXTERNAL"):
        domain = SSLDomain(SSLDomain.MODE_CLIENT)
        domain.set_trusted_ca_db(authority)
        domain.set_peer_authentication(SSLDomain.VERIFY_PEER_NAME)
        if mechanism == "EXTERNAL":
            domain.set_credentials(certificate, key, None)
        connection = connect(f"amqps://{credentials}localhost:{tls_port}", ssl_domain=domain, allowed_mechs=mechanism)
        round_trip(connection, queue, body=b"x" * 500_000)
        connection.close()


@step
def stream():
    connection, queue = connect(), declare("proton.stream", "stream")
    sender = connection.create_sender(queue)
    for n in range(10):
        sender.send(Message(body=n, durable=True, subject="odd" if n % 2 else "even", properties={"n": n}))

    def read(count, offset, *filters):
        described = [("rabbitmq:stream-offset-spec", offset), *filters]
        options = Filter({symbol(name.removeprefix("amqp:")): Described(symbol(name), value)
                          for name, value in described})
        receiver = connection.create_receiver(queue, credit=10, name=str(uuid.uuid4()), options=options)
        got = [take(receiver) for _ in range(count)]
        receiver.close()
        equal([m.annotations["x-stream-offset"] for m in got], [m.body for m in got])
        return [m.body for m in got]

    equal(read(10, "first"), list(range(10)))
    equal(read(3, ulong(7)), [7, 8, 9])
    equal(read(3, 4, ("amqp:properties-filter", {symbol("subject"): "odd"})), [5, 7, 9])
    equal(read(2, "first", ("amqp:sql-filter", "n > 4 AND properties.subject = 'even'")), [6, 8])
    connection.close()


@step
def amqp_0_9_1():
    connection, queue = connect(), declare("proton.interop")
    connection.create_sender(queue).send(Message(
        body=b"from 1.0", inferred=True, id="m1", content_type="text/plain", durable=True, properties={"n": int32(1)}))
    _, got, body = peer.basic_get("proton.interop", auto_ack=True)
    equal((body, got.message_id, got.content_type, got.delivery_mode, got.headers["n"]),
          (b"from 1.0", "m1", "text/plain", 2, 1))
    peer.basic_publish("", "proton.interop", b"from 0-9-1", pika.BasicProperties(
        correlation_id="c1", delivery_mode=2, timestamp=1700000000, headers={"region": "eu", "x-trace": "t"}))
    got = take(connection.create_receiver(queue))
    equal((got.body, got.correlation_id, got.durable, got.creation_time, got.properties, got.annotations["x-trace"]),
          (b"from 0-9-1", "c1", True, 1700000000, {"region": "eu"}, "t"))
    connection.close()


@step
def reconnect():
    """An unsettled message is redelivered to the link that Proton attaches again by itself."""
    queue = declare("proton.reconnect")
    peer.basic_publish("", "proton.reconnect", b"job", pika.BasicProperties(delivery_mode=2))

    class Reconnect(Scenario):
        def on_start(self, event):
            self.deliveries = 0
            event.container.create_receiver(event.container.connect(URL), queue)

        def on_message(self, event):
            self.deliveries += 1
            equal((event.message.body, event.message.first_acquirer), (b"job", self.deliveries == 1))
            if self.deliveries == 1:
                print("close-connections", flush=True)
                sys.stdin.readline()
            else:
                self.accept(event.delivery)
                self.finish(event)

        def on_disconnected(self, event):
            # Proton 0.37 stops reading at the broker's close, so it would never notice that the socket is closed.
            event.transport.close_head()

    Reconnect(auto_accept=False).run()
