"""Celery with Leveret as its broker and result backend, and in place of beat and Flower.

The program starts a worker, schedules a periodic task, runs tomorrow's task now, and replays a failed one. It needs no
Leveret library: everything beyond Celery is a request to the HTTP API.
"""

import base64
import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from celery import Celery

URL = os.environ.get("AMQP_URL", "amqp://guest:guest@localhost:5672/%2F")
API = os.environ.get("MANAGEMENT_URL", "http://localhost:15672") + "/api/"
QUEUE = "example.celery"
HISTORY = "example.celery.history"

app = Celery("example", broker=URL, backend="rpc://")
app.conf.update(
    task_default_queue=QUEUE,
    # Wait for the broker's confirm. Without it, a task that is sent during a failure can be lost.
    broker_transport_options={"confirm_publish": True},
    # Acknowledge a task after it has run, so that it is redelivered if the worker crashes.
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    worker_cancel_long_running_tasks_on_connection_loss=True,
    # Reject a task that raises an exception, so that the broker knows that it has failed.
    task_acks_on_failure_or_timeout=False,
    worker_prefetch_multiplier=1,
)


@app.task(name="example.add")
def add(x: int, y: int) -> int:
    return x + y


@app.task(name="example.read", ignore_result=True, throws=(FileNotFoundError,))
def read(path: str) -> None:
    Path(path).read_text()


@app.task(name="example.touch", ignore_result=True)  # no client waits for the result of a periodic task
def touch(path: str) -> None:
    Path(path).touch()


def api(method: str, path: str, body: dict | None = None) -> Any:
    login = app.connection()
    request = urllib.request.Request(API + path, body and json.dumps(body).encode(), method=method, headers={
        "Authorization": "Basic " + base64.b64encode(f"{login.userid}:{login.password}".encode()).decode(),
        "Content-Type": "application/json",
    })
    with urllib.request.urlopen(request) as response:
        return json.loads(response.read() or "null")


def wait_for(condition: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + 60
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError("the worker has not run the task")
        time.sleep(0.1)
    return value


def finished(task_id: str, result: str) -> dict | None:
    tasks = api("GET", f"leveret/queues/%2F/{HISTORY}/tasks?result={result}")["items"]
    return next((task for task in tasks if task["id"] == task_id), None)


def set_up() -> None:
    api("PUT", f"queues/%2F/{HISTORY}", {"durable": True, "arguments": {"x-queue-type": "stream", "x-max-age": "7D"}})
    api("PUT", f"policies/%2F/{QUEUE}", {"pattern": f"^{QUEUE}$", "apply-to": "queues", "definition": {
        "schedule-header": "eta", "id-by": "correlation-id", "history-stream": HISTORY,
    }})


def run_tasks(file: Path) -> None:
    print("2 + 3 =", add.delay(2, 3).get(timeout=60))

    tomorrow = add.apply_async((20, 22), countdown=86400)
    api("POST", f"leveret/queues/%2F/{QUEUE}/messages/reschedule?id={tomorrow.id}", {"at": "now"})
    print("tomorrow's task, run now: 20 + 22 =", tomorrow.get(timeout=60))

    task = read.delay(str(file))
    failed = wait_for(lambda: finished(task.id, "failed"))
    print(failed["name"], "without its file:", failed["result"])

    # For beat, this entry would be {"task": "example.touch", "schedule": timedelta(seconds=1), "args": [str(file)]}.
    schedule = "parameters/schedule/%2F/example.touch"
    api("PUT", schedule, {"value": {
        "every": "1s", "queue": QUEUE, "overlap": "skip", "celery": {"task": "example.touch", "args": [str(file)]},
    }})
    try:
        wait_for(file.exists)
        print("a periodic task has created the file")
    finally:
        api("DELETE", schedule)

    api("POST", f"leveret/queues/%2F/{HISTORY}/redrive", {"replay": True, "filter": {"seq": [failed["seq"]]}})
    print(failed["name"], "replayed:", wait_for(lambda: finished(task.id, "acked"))["result"])


def main() -> None:
    set_up()
    command = [sys.executable, "-m", "celery", "--app", "main", "--quiet", "worker", "--pool", "solo"]
    with tempfile.TemporaryDirectory() as directory, subprocess.Popen(command, cwd=Path(__file__).parent) as worker:
        try:
            run_tasks(Path(directory, "report"))
            # A signal could stop the worker between a task and its acknowledgement.
            app.control.shutdown()
            worker.wait(timeout=60)
        finally:
            worker.terminate()


if __name__ == "__main__":
    main()
