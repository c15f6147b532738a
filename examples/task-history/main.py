"""Find and cancel tasks by their ID, look up how they finished, and replay a failed one.

The queue's arguments do the work. Finding and replaying use the HTTP API.
"""

import base64
import json
import os
import time
import urllib.request
import uuid

import pika
from pika.adapters.blocking_connection import BlockingChannel

URL = os.environ.get("AMQP_URL", "amqp://guest:guest@localhost:5672/%2F")
API = os.environ.get("MANAGEMENT_URL", "http://localhost:15672") + "/api/leveret/queues/%2F/"
TASKS = "example.billing"
HISTORY = "example.billing.history"


def api(method: str, path: str, body: dict | None = None) -> dict:
    login = pika.URLParameters(URL).credentials
    request = urllib.request.Request(API + path, body and json.dumps(body).encode(), method=method, headers={
        "Authorization": "Basic " + base64.b64encode(f"{login.username}:{login.password}".encode()).decode(),
        "Content-Type": "application/json",
    })
    with urllib.request.urlopen(request) as response:
        return json.load(response)


def declare(channel: BlockingChannel) -> None:
    channel.queue_declare(HISTORY, durable=True, arguments={"x-queue-type": "stream", "x-max-age": "7D"})
    channel.queue_declare(TASKS, durable=True, arguments={
        "x-queue-type": "quorum",
        "x-id-by": "message-id",
        "x-cancel-by-publish": True,
        "x-history-stream": HISTORY,
    })


def submit(channel: BlockingChannel, task: str) -> str:
    task_id = str(uuid.uuid4())
    channel.basic_publish("", TASKS, task.encode(), pika.BasicProperties(delivery_mode=2, message_id=task_id))
    return task_id


def await_state(task_id: str, state: str) -> None:
    """Print the task once all its messages have the state. The broker does not confirm acknowledgements."""
    while True:
        items = api("GET", f"{TASKS}/messages?id={task_id}")["items"]
        if items and all(item["state"] == state and (state != "finished" or item["outcome"]) for item in items):
            break
        time.sleep(0.05)
    results = [item["outcome"]["result"] for item in items if item["outcome"]]
    print(f"{items[0]['payload']}: {', '.join([state] + results)}")


def work(channel: BlockingChannel, succeed: bool) -> None:
    """Process one task."""
    delivery, _, _ = next(channel.consume(TASKS))
    if succeed:
        channel.basic_ack(delivery.delivery_tag)
    else:
        channel.basic_reject(delivery.delivery_tag, requeue=False)
    channel.cancel()


def main() -> None:
    with pika.BlockingConnection(pika.URLParameters(URL)) as connection:
        channel = connection.channel()
        declare(channel)
        channel.confirm_delivery()
        report, reminder, invoice = (submit(channel, task) for task in ("report", "reminder", "invoice"))
        await_state(report, "ready")

        # Cancel one task over HTTP, and one by publishing.
        print("cancelled over HTTP:", api("DELETE", f"{TASKS}/messages?id={report}")["cancelled"])
        channel.basic_publish("", TASKS, b"", pika.BasicProperties(delivery_mode=2, headers={"x-cancel-id": reminder}))
        await_state(report, "finished")
        await_state(reminder, "finished")

        # The remaining task fails. Replay it from the history, and let it succeed.
        work(channel, succeed=False)
        await_state(invoice, "finished")
        api("POST", f"{HISTORY}/redrive", {"filter": {"id": invoice, "result": "rejected"}})
        work(channel, succeed=True)
        await_state(invoice, "finished")


if __name__ == "__main__":
    main()
