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


@app.task(bind=True)
def flaky(self, first, second):
    if self.request.retries == 0:
        raise self.retry(countdown=0.1)
    record("flaky", f"{first},{second},{self.request.id}", os.getpid(), time.time())


@app.task(acks_late=True, acks_on_failure_or_timeout=False)
def broken(key, retries=0):
    if not os.path.exists(os.environ["EVENTS"] + ".fixed"):
        raise ValueError(key)
    if broken.request.retries < retries:
        raise broken.retry(countdown=0)
    record("fixed", key, os.getpid(), time.time())


@app.task(bind=True, max_retries=2)
def charge(self, key, passing_errors=0):
    """Has Celery's default: the worker acknowledges the task before it runs."""
    record("attempt", key, os.getpid(), time.time())
    if self.request.retries < passing_errors or not os.path.exists(os.environ["EVENTS"] + ".reachable"):
        raise self.retry(exc=ConnectionError(f"no reply for {key}"), countdown=0)
    record("charged", key, os.getpid(), time.time())


@app.task(acks_late=True)
def slow():
    record("slow", "started", os.getpid(), time.time())
    while not os.path.exists(os.environ["EVENTS"] + ".finish"):
        time.sleep(0.05)
