"""Celery with Leveret as its broker and result backend.

The program starts a worker process, sends it tasks, prints their results and stops the worker.
"""

import os
import subprocess
import sys
from pathlib import Path

from celery import Celery
from kombu import Queue

URL = os.environ.get("AMQP_URL", "amqp://guest:guest@localhost:5672/%2F")

app = Celery("example", broker=URL, backend="rpc://")
app.conf.update(
    task_default_queue="example.celery-tasks",
    # Keep tasks with an ETA or a countdown in the broker until they are due, instead of in a worker's memory.
    # The policy {"schedule-header": "eta"} does the same for an existing queue.
    task_queues=[Queue("example.celery-tasks", queue_arguments={"x-schedule-header": "eta"})],
    # Wait for the broker's confirm. Without it, a task that is sent during a failure can be lost.
    broker_transport_options={"confirm_publish": True},
    # Acknowledge a task after it has run, so that it is redelivered if the worker crashes.
    task_acks_late=True,
)


@app.task(name="example.add")
def add(x: int, y: int) -> int:
    return x + y


def main() -> None:
    command = [sys.executable, "-m", "celery", "--app", "main", "--quiet", "worker", "--pool", "solo"]
    with subprocess.Popen(command, cwd=Path(__file__).parent) as worker:
        try:
            print("2 + 3 =", add.delay(2, 3).get(timeout=60))
            print("20 + 22 =", add.apply_async((20, 22), countdown=1).get(timeout=60))
            # A signal could stop the worker between its last result and the acknowledgement of that task.
            app.control.shutdown()
            worker.wait(timeout=60)
        finally:
            worker.terminate()


if __name__ == "__main__":
    main()
