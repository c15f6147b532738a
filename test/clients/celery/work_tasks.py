"""A Celery application that knows nothing about Leveret. Its workers append what they do to the file EVENTS."""
import os
import time
from datetime import datetime

from celery import Celery, signals

app = Celery("work_tasks", broker=os.environ["AMQP_URL"])


def record(*words):
    with open(os.environ["EVENTS"], "a") as events:
        events.write(" ".join(map(str, words)) + "\n")


@signals.task_received.connect
def check_arrival(request, **_):
    """Without scheduled delivery, a worker receives a task before its ETA and holds it."""
    if request.eta and request.eta > datetime.now(request.eta.tzinfo):
        record("early", request.id, os.getpid(), time.time())


@app.task
def email(key):
    record("email", key, os.getpid(), time.time())


@app.task
def report(key):
    record("report", key, os.getpid(), time.time())
