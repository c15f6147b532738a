"""Sends a W3C trace context along each path in docs/guides/tracing.md, through a node on the default ports."""

import json
import queue
import subprocess

import pika
import proton
import proton.utils
import stomp

TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"
CONTEXT = {"traceparent": f"00-{TRACE_ID}-00f067aa0ba902b7-01", "tracestate": "shop=1,vendor=2"}

channel = pika.BlockingConnection().channel()
channel.confirm_delivery()


def run(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def check(headers: dict[str, object]) -> None:
    assert {name: headers.get(name) for name in CONTEXT} == CONTEXT, headers


def publish(exchange: str, key: str) -> None:
    properties = pika.BasicProperties(message_id="task", headers=CONTEXT, delivery_mode=2)
    channel.basic_publish(exchange, key, b"body", properties, mandatory=True)


def receive(name: str, arguments: dict[str, str] | None = None) -> int:
    """Checks the next message of a queue, and returns its delivery tag."""
    channel.basic_qos(prefetch_count=1)
    delivery, properties, _ = next(channel.consume(name, arguments=arguments))
    channel.cancel()
    check(properties.headers)
    return delivery.delivery_tag


def await_task(status: str) -> None:
    while f"Task task: {status}" not in run("leveret", "queues", "find_task", TRACE_ID):
        channel.connection.sleep(0.05)


def failures() -> None:
    channel.queue_declare("jobs.dlq", durable=True)
    channel.queue_declare("jobs", durable=True, arguments={
        "x-delayed-retry-min": 10, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "jobs.dlq"})
    run("leveret", "queues", "enable_history", "jobs")
    channel.queue_bind("jobs", "amq.topic", "job.*")
    publish("amq.topic", "job.new")
    channel.basic_reject(receive("jobs"), requeue=True)
    print("ok exchange")
    channel.basic_reject(receive("jobs"), requeue=False)
    print("ok retry")
    channel.basic_reject(receive("jobs.dlq"), requeue=True)
    print("ok dead letter")
    await_task("failed")
    run("leveret", "queues", "redrive", "jobs.dlq")
    channel.basic_ack(receive("jobs"))
    print("ok redrive")
    await_task("succeeded")
    run("leveret", "queues", "replay", "jobs.history", "--id", "task", "--repeat", "--skip-cancelled", "--limit", "1")
    channel.basic_ack(receive("jobs"))
    print("ok replay")


def shovel() -> None:
    channel.queue_declare("from", durable=True)
    channel.queue_declare("to", durable=True)
    run("leveret", "ctl", "set_parameter", "shovel", "link", json.dumps(
        {"src-uri": "amqp://localhost", "src-queue": "from", "dest-uri": "amqp://", "dest-queue": "to"}))
    publish("", "from")
    channel.basic_ack(receive("to"))
    print("ok shovel")


def amqp10() -> None:
    channel.queue_declare("amqp10", durable=True)
    client = proton.utils.BlockingConnection("localhost")
    client.create_sender("/queues/amqp10").send(proton.Message("body", properties=CONTEXT))
    channel.basic_ack(receive("amqp10"))
    publish("", "amqp10")
    receiver = client.create_receiver("/queues/amqp10")
    check(receiver.receive().properties)
    receiver.accept()
    client.close()
    print("ok AMQP 1.0")


def over_stomp() -> None:
    channel.queue_declare("stomp", durable=True)
    frames: queue.Queue[stomp.utils.Frame] = queue.Queue()
    listener = stomp.ConnectionListener()
    listener.on_message = frames.put
    client = stomp.Connection12([("localhost", 61613)], vhost="/")
    client.set_listener("", listener)
    client.connect("guest", "guest", wait=True)
    client.send("/amq/queue/stomp", "body", headers=CONTEXT)
    channel.basic_ack(receive("stomp"))
    publish("", "stomp")
    client.subscribe("/amq/queue/stomp", id="1")
    check(frames.get().headers)
    client.disconnect()
    print("ok STOMP")


def mqtt() -> None:
    channel.queue_declare("mqtt", durable=True)
    channel.queue_bind("mqtt", "amq.topic", "up")
    properties = [word for pair in CONTEXT.items() for word in ("-D", "publish", "user-property", *pair)]
    run("mosquitto_pub", "-V", "5", "-q", "1", "-t", "up", "-m", "body", *properties)
    channel.basic_ack(receive("mqtt"))
    subscribe = ("mosquitto_sub", "-V", "5", "-q", "1", "-t", "down", "-i", "device", "-c")
    run(*subscribe, "-E")  # creates the session
    publish("amq.topic", "down")
    check(dict(pair.split(":", 1) for pair in run(*subscribe, "-C", "1", "-F", "%P").split()))
    print("ok MQTT")


def kafka() -> None:
    headers = [word for name, value in CONTEXT.items() for word in ("-H", f"{name}={value}")]
    subprocess.run(["kcat", "-P", "-b", "localhost", "-t", "events", *headers], input=b"body", check=True)
    channel.basic_ack(receive("events-0", {"x-stream-offset": "first"}))
    publish("", "events-0")
    record = json.loads(run("kcat", "-C", "-b", "localhost", "-t", "events", "-p", "0", "-o", "1", "-c", "1", "-J"))
    check(dict(zip(record["headers"][::2], record["headers"][1::2])))
    print("ok Kafka")


def search() -> None:
    found = run("leveret", "queues", "find_task", TRACE_ID)
    assert "jobs" in found and "events-0" not in found, found
    print("ok search")


for step in (failures, shovel, amqp10, over_stomp, mqtt, kafka, search):
    step()
