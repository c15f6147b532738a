"""Tests of the installed wheel. conftest.py is the manual's, which enables Kafka and MQTT and loads definitions.json."""

import datetime
import os
import select
import subprocess
import sys
import threading
import time
from urllib.parse import urlsplit

import confluent_kafka
import pika
import pytest

import leveret

DAY = datetime.timedelta(days=1)


def channel_of(vhost):
    return pika.BlockingConnection(pika.URLParameters(vhost.url)).channel()


@pytest.mark.parametrize("repetition", range(3))
def test_vhost_is_clean_and_has_the_real_time(leveret_vhost, repetition):
    assert leveret_vhost.queue_length("reports") == 0
    channel_of(leveret_vhost).basic_publish("", "reports", b"left behind")  # the connection stays open
    assert leveret_vhost.queue_length("reports") == 1
    assert leveret_vhost.broker.queue_length("reports") == 0
    assert abs(leveret_vhost.broker.advance_clock(0).timestamp() - time.time()) < 3600
    leveret_vhost.broker.advance_clock(repetition * DAY)


def test_stop_before_the_teardown(leveret_vhost):
    leveret_vhost.stop()
    leveret_vhost.stop()
    assert [vhost["name"] for vhost in leveret_vhost.broker.api("GET", "vhosts")] == ["/"]
    leveret_vhost.broker.stop()


def test_named_vhost_and_scheduled_message():
    policy = {"vhost": "shop", "name": "p", "pattern": "", "definition": {"schedule-header": "eta", "mesage-ttl": 1}}
    with pytest.warns(UserWarning, match="mesage-ttl"):
        broker = leveret.start(definitions={"vhosts": [{"name": "shop"}], "policies": [policy]})
    with broker:
        channel = channel_of(broker.vhost("shop"))
        channel.queue_declare("q")
        eta = (broker.advance_clock(0) + DAY).isoformat()
        channel.basic_publish("", "q", b"", pika.BasicProperties(headers={"eta": eta}))
        assert channel.basic_get("q")[0] is None
        assert broker.vhost("shop").queue_length("q") == 1


def test_fault(leveret_vhost):
    channel = channel_of(leveret_vhost)
    channel.confirm_delivery()
    leveret_vhost.set_fault("a/b c", on="publish", do="nack")
    with pytest.raises(pika.exceptions.NackError):
        channel.basic_publish("", "reports", b"a")
    leveret_vhost.clear_fault("a/b c")
    channel.basic_publish("", "reports", b"b")
    assert leveret_vhost.queue_length("reports") == 1


def test_nightly_schedule_with_a_working_consumer(leveret_vhost):
    leveret_vhost.load_definitions({"parameters": [{"component": "schedule", "name": "nightly", "value": {
        "cron": "0 2 * * *", "queue": "reports", "payload": "report"}}]})
    channel, runs = channel_of(leveret_vhost), []

    def work():
        for delivery, _, body in channel.consume("reports", inactivity_timeout=30):
            time.sleep(0.005)  # the task
            channel.basic_ack(delivery.delivery_tag)
            runs.append(body)
            if len(runs) == 3:
                return

    worker = threading.Thread(target=work)
    worker.start()
    while not leveret_vhost.broker.api("GET", f"consumers/{leveret_vhost.name}"):
        time.sleep(0.001)
    leveret_vhost.broker.advance_clock(3 * DAY, consumer_wait=30)
    worker.join()
    assert runs == [b"report"] * 3
    assert channel.queue_declare("reports", passive=True).method.message_count == 0


def test_other_protocols(leveret_broker):
    assert set(leveret_broker.urls) == {"amqp", "http", "metrics", "kafka", "mqtt"}
    producer = confluent_kafka.Producer({"bootstrap.servers": leveret_broker.urls["kafka"]})
    producer.produce("clicks", b"a")
    assert producer.flush(30) == 0
    channel = channel_of(leveret_broker)
    channel.queue_bind("reports", "amq.topic", "meter")
    port = str(urlsplit(leveret_broker.urls["mqtt"]).port)
    subprocess.run(["mosquitto_pub", "-h", "127.0.0.1", "-p", port, "-q", "1", "-t", "meter", "-m", "7"], check=True)
    assert channel.basic_get("reports")[2] == b"7"


@pytest.mark.parametrize("options, message", [
    ({"enable": "kafak"}, "did you mean kafka"),
    ({"config": {"consumer_timeut": 1}}, "unknown key consumer_timeut"),
    ({"definitions": {"bindings": [{"source": "amq.topic", "vhost": "/", "destination": "missing",
                                    "destination_type": "queue", "routing_key": ""}]}}, "skipped.*missing"),
])
def test_mistakes(options, message):
    with pytest.raises(leveret.LeveretError, match=message):
        leveret.start(**options)


def test_environment_is_ignored(monkeypatch):
    monkeypatch.setenv("RABBITMQ_DEFAULT_USER", "production")
    with leveret.start(config={"deprecated_features.permit.global_qos": False}) as broker:
        assert [user["name"] for user in broker.api("GET", "users")] == ["guest"]
        with pytest.raises(leveret.LeveretError, match="404"):
            broker.queue_length("missing")


def test_failure_shows_the_log(tmp_path):
    (tmp_path / "test_failing.py").write_text("""
import pika
def test_failing(leveret_vhost):
    pika.BlockingConnection(pika.URLParameters(leveret_vhost.url)).channel().queue_declare("missing", passive=True)
""")
    out = subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path, capture_output=True, text=True).stdout
    assert "no queue 'missing'" in out.partition("Leveret's log")[2]


def test_broker_ends_with_a_killed_runner(tmp_path):
    """The runner leaves a forked child behind, as a pool of workers does."""
    runner = subprocess.Popen([sys.executable, "-c", """
import leveret, os, sys
broker = leveret.start()
if os.fork():
    print(broker._process.pid, flush=True)
sys.stdin.read()
"""], stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=tmp_path, env={**os.environ, "TMPDIR": str(tmp_path)})
    broker = os.pidfd_open(int(runner.stdout.readline()))
    runner.kill()
    assert select.select([broker], [], [], 30)[0]
    assert not list(tmp_path.iterdir())
    runner.stdin.close()
