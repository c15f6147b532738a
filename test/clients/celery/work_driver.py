"""Sets policies for the workers of work_tasks.py and checks what they do.

Usage: work_driver.py countdown TASKS SECONDS | work_driver.py rate-limit
"""
import json
import os
import sys
import time
from urllib.request import Request, urlopen

from work_tasks import email, report


def api(path, method="GET", body=None):
    headers = {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q=", "Content-Type": "application/json"}  # guest:guest
    with urlopen(Request(os.environ["API_URL"] + path, body and json.dumps(body).encode(), headers, method=method)) as r:
        return json.loads(r.read() or "null")


def queue():
    return next((q for q in api("queues/%2F") if q["name"] == "celery"), {})


def set_policy(definition):
    api("policies/%2F/celery", "PUT", {"pattern": "^celery$", "apply-to": "queues", "definition": definition})


def wait(what, condition):
    deadline = time.monotonic() + 600
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)


def events(kind):
    """Returns the key, worker and time of each event of a kind."""
    with open(os.environ["EVENTS"], "a+") as f:
        f.seek(0)
        lines = [line.split() for line in f if line.endswith("\n")]
    return [(key, worker, float(at)) for name, key, worker, at in lines if name == kind]


def consumer_channels():
    return [c["channel_details"]["name"] for c in api("queues/%2F/celery")["consumer_details"]]


def countdown(tasks, seconds):
    set_policy({"schedule-header": "eta", "consumer-timeout": 10000})
    wait("the worker", lambda: queue().get("consumers") == 1)
    channels, began = consumer_channels(), time.time()
    report.apply_async(("tomorrow",), countdown=86400)
    for key in range(tasks):
        email.apply_async((key,), countdown=seconds)
    published, most_scheduled = time.time(), 0

    def all_acknowledged():
        nonlocal most_scheduled
        q = queue()
        most_scheduled = max(most_scheduled, q["messages_scheduled"])
        if time.time() < began + seconds:
            assert q["messages"] == 0, f"{q['messages']} tasks are ready or unacknowledged before their ETA"
        return q.get("message_stats", {}).get("ack", 0) >= tasks

    wait("the acknowledgements", all_acknowledged)
    wait("the tasks", lambda: len(events("email")) >= tasks)
    assert sorted(int(key) for key, _, _ in events("email")) == list(range(tasks)), "a task is missing or duplicated"
    assert not events("early") and not events("report"), "the worker received a task before its ETA"
    q = queue()
    assert (q["messages"], q["messages_scheduled"], q["message_stats"].get("redeliver", 0)) == (0, 1, 0), q
    assert consumer_channels() == channels, "the worker's channel was closed"
    with open(os.environ["EVENTS"] + ".summary", "w") as summary:
        print(f"{tasks} tasks published in {published - began:.1f} s, up to {most_scheduled} scheduled,",
              f"all done after {time.time() - began:.1f} s", end="", file=summary)


def rate_limit():
    groups, rate, tasks = {"group-by": "header:task", "group-mode": "fair"}, 20, 30
    set_policy({**groups, "group-rate": rate})
    wait("both workers", lambda: queue().get("consumers") == 2)
    began = time.time()
    for task in (email, report):
        for key in range(tasks):
            task.delay(key)
    wait("the tasks", lambda: len(events("email") + events("report")) == 2 * tasks)
    for kind in ("email", "report"):
        for n, at in enumerate(sorted(at for _, _, at in events(kind))):
            assert at - began >= n / rate, f"{n + 1} {kind} tasks ran within {at - began:.3f} s"
    assert len({worker for _, worker, _ in events("email") + events("report")}) == 2, "one worker ran all tasks"

    # Each task type has its own limit: one that has used it up does not delay the other.
    wait("the groups to be freed", lambda: queue()["work"]["groups"]["count"] == 0)
    set_policy({**groups, "group-rate": 1, "group-rate-period": 3600000})
    for task in (email, email, email, report):
        task.delay("hourly")
    wait("one task of each type", lambda: len(events("email")) > tasks and len(events("report")) > tasks)
    q = queue()
    assert (q["messages_ready"], q["messages_deliverable"] - q["messages_unacknowledged"]) == (2, 0), q
    blocked = api("leveret/queues/%2F/celery/groups")["longest_blocked"]
    assert [(g["name"], g["ready"], g["blocked_by"]) for g in blocked] == [("work_tasks.email", 2, "rate")], blocked


if __name__ == "__main__":
    {"countdown": countdown, "rate-limit": rate_limit}[sys.argv[1]](*map(int, sys.argv[2:]))
    print("ok", sys.argv[1])
