"""Scheduled delivery, limits and groups with pika. work_queues_test.go describes the environment."""
import json
import os
import random
import time
from datetime import datetime, timedelta, timezone
from urllib.request import Request, urlopen

import pika

TYPE, BY_POLICY = os.environ["QUEUE_TYPE"], os.environ["SET_BY"] == "policy"
PREFIX = f"pika.{os.environ['SET_BY']}."


def connect():
    return pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"]))


connection = connect()
channel = connection.channel()
channel.confirm_delivery()


def api(path, method="GET", body=None):
    headers = {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q=", "Content-Type": "application/json"}  # guest:guest
    with urlopen(Request(os.environ["API_URL"] + path, body and json.dumps(body).encode(), headers, method=method)) as r:
        return json.loads(r.read() or "null")


def wait(what, condition, connections=(connection,)):
    deadline = time.monotonic() + 60
    while True:
        for c in connections:
            c.process_data_events()
        if condition():
            return
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.0005)


def set_policy(queue, settings):
    api(f"policies/%2F/{queue}", "PUT", {"pattern": f"^{queue}$", "apply-to": "queues", "definition": settings})


def declare(name, settings):
    """Declares a queue that has the settings as arguments, or gets them from a policy once it exists."""
    queue = PREFIX + name
    arguments = {} if BY_POLICY else {"x-" + key: value for key, value in settings.items()}
    channel.queue_declare(queue, durable=True, arguments={"x-queue-type": TYPE, **arguments})
    if BY_POLICY:
        set_policy(queue, settings)
    wait("the settings", lambda: "work" in api(f"queues/%2F/{queue}"))
    return queue


def publish(queue, body, **headers):
    channel.basic_publish("", queue, str(body).encode(), pika.BasicProperties(delivery_mode=2, headers=headers))


def due_times():
    queue = declare("due", {"schedule-header": "at"})
    second = int(time.time()) + 86400
    ms = second * 1000 + 250
    utc = datetime.fromtimestamp(second, timezone.utc) + timedelta(milliseconds=250)
    cases = [(c["ms"], c["text"]) for c in json.loads(os.environ["DUE_TIMES"])] + [
        (ms, ms), (ms, utc.isoformat()), (ms, str(utc)), (ms, utc.replace(tzinfo=None).isoformat()),
        (ms, utc.astimezone(timezone(timedelta(hours=-8))).isoformat()),
        (second * 1000, utc.isoformat(timespec="seconds")),
        (second * 1000, utc),  # an AMQP timestamp
    ]
    for i, (_, value) in enumerate(cases):
        publish(queue, i, at=value)
    due = {int(m["payload"]): m["due_at"] for m in api(f"leveret/queues/%2F/{queue}/scheduled")["items"]}
    for i, (want, value) in enumerate(cases):
        assert due.get(i) == want, f"{value!r} is due at {due.get(i)}, want {want}"

    for value in ("soon", True, 2**62):
        publish(queue, "parked", at=value)
    # A time that is missing or past means now.
    now = [{}, {"at": None}, {"at": 0}, {"at": "2001-01-01T00:00:00Z"}]
    for i, headers in enumerate(now):
        publish(queue, i, **headers)
    soon = int(time.time() * 1000) + 300
    publish(queue, len(now), at=soon)
    got = []
    tag = channel.basic_consume(queue, lambda _, d, p, body: got.append((int(body), d, p, time.time())), auto_ack=True)
    wait("the due messages", lambda: len(got) > len(now))
    channel.basic_cancel(tag)
    assert [m[0] for m in got] == list(range(len(now) + 1)), got
    _, delivery, properties, at = got[-1]
    assert at * 1000 >= soon and properties.headers["at"] == soon and not delivery.redelivered, got[-1]
    schedule = api(f"queues/%2F/{queue}")["work"]["schedule"]
    assert (schedule["messages"], schedule["invalid"]) == (len(cases), 3), schedule
    assert channel.queue_declare(queue, passive=True).method.message_count == 0
    assert channel.queue_purge(queue).method.message_count == len(cases)


def invalid_arguments():
    for case in json.loads(os.environ["INVALID_ARGUMENTS"]):
        try:
            connection.channel().queue_declare(PREFIX + "invalid", durable=True,
                                               arguments={"x-queue-type": TYPE, **case["arguments"]})
        except pika.exceptions.ChannelClosedByBroker as e:
            assert e.reply_code == 406 and case["names"] in e.reply_text, (case, e)
        else:
            raise AssertionError(f"{case} was accepted")


def max_in_flight():
    """With a limit of 3, random acks, nacks and disconnects never leave four in flight, and always refill to three."""
    queue, total = declare("limited", {"max-in-flight": 3}), 100
    for i in range(total):
        publish(queue, i)
    held, acked, limit = [], [], 3

    def start():
        c = connect()
        ch = c.channel()
        ch.basic_qos(prefetch_count=100)
        ch.basic_consume(queue, lambda ch, d, _, body: held.append((c, ch, d.delivery_tag, int(body))))
        return c

    def refill():
        want = min(limit, total - len(acked))
        wait(f"{want} deliveries", lambda: len(held) >= want, workers)
        assert len(held) == want, f"{len(held)} messages are in flight, want {want}"

    workers, rng = [start() for _ in range(3)], random.Random(1)
    while len(acked) < total:
        refill()
        if BY_POLICY and limit == 3 and len(acked) == total // 2:
            limit = 5
            set_policy(queue, {"max-in-flight": limit})
            refill()
        c, ch, tag, body = held.pop(rng.randrange(len(held)))
        action = rng.random()
        if action < 0.7:
            ch.basic_ack(tag)
            acked.append(body)
        elif action < 0.95:
            ch.basic_nack(tag)
        else:
            c.close()
            held[:] = [m for m in held if m[0] is not c]
            workers[workers.index(c)] = start()
    assert sorted(acked) == list(range(total)), acked
    for c in workers:
        c.close()


def fair_shares():
    """Ten workers serve a tenant with 1 s tasks and one with 10 ms tasks. The tasks take simulated time."""
    queue = declare("fair", {"group-by": "header:tenant", "group-mode": "fair"})
    duration = {"slow": 1000, "fast": 10, "new": 10}
    with connection.channel() as bulk:  # one commit for all
        bulk.tx_select()
        for tenant, count in (("slow", 30), ("fast", 600)):
            for _ in range(count):
                bulk.basic_publish("", queue, tenant.encode(), pika.BasicProperties(headers={"tenant": tenant}))
        bulk.tx_commit()
    running, started, now = [], [], 0

    def on_message(ch, delivery, _, body):
        started.append(body.decode())
        running.append((now + duration[started[-1]], started[-1], ch, delivery.delivery_tag))

    def finish_next():
        nonlocal now
        running.sort(key=lambda task: task[0])
        now, _, ch, tag = running.pop(0)
        ch.basic_ack(tag)
        wait("the next delivery", lambda: len(running) == 10)

    for _ in range(10):
        worker = connection.channel()
        worker.basic_qos(prefetch_count=1)
        worker.basic_consume(queue, on_message)
    wait("ten deliveries", lambda: len(running) == 10)
    while now < 1050:
        slow = sum(task[1] == "slow" for task in running)
        assert 4 <= slow <= 6, f"the slow tenant has {slow} workers after {now} ms"
        finish_next()
    publish(queue, "new", tenant="new")
    assert {g["name"] for g in api(f"leveret/queues/%2F/{queue}/groups")["largest"]} == set(duration)
    finish_next()
    finish_next()
    assert "new" in started[-2:], started[-2:]


for step in (due_times, invalid_arguments, max_in_flight, fair_shares):
    step()
    print("ok", step.__name__.replace("_", "-"), flush=True)
connection.close()
