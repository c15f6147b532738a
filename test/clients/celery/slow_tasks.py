"""A task that outlasts the heartbeat timeout, with the settings of the Celery guide that affect a shutdown."""

import os
import time

from celery import Celery

app = Celery("slow_tasks", broker="amqp://guest:guest@localhost:5672/%2F")
app.conf.update(
    broker_transport_options={"confirm_publish": True},
    broker_heartbeat=int(os.environ["HEARTBEAT"]),
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    worker_prefetch_multiplier=2,
)


def record(event: str) -> None:
    with open("events", "a") as events:
        print(event, file=events)


@app.task
def report(number: int) -> None:
    record(f"started {number}")
    time.sleep(3 * int(os.environ["HEARTBEAT"]) + 4)
    record(f"finished {number}")
