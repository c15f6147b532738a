"""Schedules, controls, lists and replays the tasks of a worker of work_tasks.py."""
import os
import uuid
from pathlib import Path

from work_driver import api, events, queue, set_policy, wait
from work_tasks import app, broken, charge, email, report

QUEUE, HISTORY = "leveret/queues/%2F/celery/", "leveret/queues/%2F/history/"


def keys(kind):
    return [key for key, _, _ in events(kind)]


def find(task_id):
    return api(f"{QUEUE}messages?id={task_id}")["items"]


def wait_for(task_id, *states):
    wait(states, lambda: states == tuple(m["outcome"]["result"] if m["outcome"] else m["state"] for m in find(task_id)))


def wait_for_results(task_id, status, *results):
    """Waits for the status of a task, and for what its workers and operators have reported."""
    def story():
        [task] = api(f"leveret/tasks/%2F?q={task_id}")["items"] or [{"status": None, "timeline": []}]
        return task["status"], sorted(e["event"] for e in task["timeline"] if "by" in e)

    wait((status, results), lambda: story() == (status, sorted(results)))


def replay(**selection):
    job = api(HISTORY + "redrive", "POST", {"replay": True, "filter": selection})
    wait("the replay", lambda: api(f"{HISTORY}redrive/{job['id']}")["state"] == "done")
    job = api(f"{HISTORY}redrive/{job['id']}")
    return job["moved"], job["skipped"]["superseded"]


def schedule(name, **value):
    api("parameters/schedule/%2F/" + name, "PUT", {"value": {"every": "1s", "queue": "celery", **value}})


api("queues/%2F/history", "PUT", {"durable": True, "arguments": {"x-queue-type": "stream"}})
# Deduplication must drop neither a retry nor a task without a message ID.
set_policy({"schedule-header": "eta", "id-by": "correlation-id", "history-stream": "history",
            "task-events": "celeryev", "key-by": "header:order",
            "message-deduplication": True, "deduplication-header": "message-id", "cache-ttl": 3600000})
wait("the worker", lambda: queue().get("consumers") == 1)

schedule("flaky", celery={"task": "work_tasks.flaky", "args": [1], "kwargs": {"second": "b"}})
wait("a retried run", lambda: keys("flaky"))
api("parameters/schedule/%2F/flaky", "DELETE")
first, second, run_id = keys("flaky")[0].split(",")
wait_for(run_id, "acked", "acked")
planned = find(run_id)[0]["properties"]["headers"]["x-schedule-time"]
assert (first, second, run_id) == ("1", "b", str(uuid.uuid5(uuid.NAMESPACE_URL, f"/\nflaky\n{planned}"))), keys("flaky")
print("ok preset")

task = report.apply_async(("tomorrow",), countdown=86400)
wait_for(task.id, "scheduled")
assert [(m["task_name"], m["task_id"]) for m in find(task.id)] == [(report.name, task.id)]
assert api(f"{QUEUE}messages/reschedule?id={task.id}", "POST", {"at": "now"})["rescheduled"] == 1
wait("tomorrow's task", lambda: keys("report") == ["tomorrow"])
wait_for(task.id, "acked")
assert not keys("early"), "the worker received a task before its ETA"
print("ok run-now")

schedule("slow", celery={"task": "work_tasks.slow"}, overlap="skip")
wait("a skipped run", lambda: keys("slow") and api("leveret/schedules/%2F/slow")["skipped"] > 0)
assert api("leveret/schedules/%2F/slow")["published"] == 1
print("ok overlap")

cancelled, kept = broken.delay("cancelled"), email.delay("kept")  # the busy worker prefetches both
wait_for(cancelled.id, "unacknowledged")
assert api(f"{QUEUE}messages?id={cancelled.id}&held=cancel", "DELETE")["marked"] == 1
print("kill-worker", flush=True)
input()
Path(os.environ["EVENTS"] + ".finish").touch()
wait_for(kept.id, "acked")
wait_for(cancelled.id, "cancelled")
assert find(cancelled.id)[0]["attempts"] == 1, find(cancelled.id)
wait("the next run", lambda: api("leveret/schedules/%2F/slow")["published"] > 1)
print("ok cancel-held")

task = broken.delay("failed")
wait_for(task.id, "rejected")
failed = api(HISTORY + "tasks?result=failed")["items"]
assert [(t["name"], t["id"], t["processing_ms"] >= 0) for t in failed] == [(broken.name, task.id, True)], failed
Path(os.environ["EVENTS"] + ".fixed").touch()
api(HISTORY + "redrive", "POST", {"filter": {"name": broken.name, "result": "failed"}})
wait_for(task.id, "rejected", "acked")
assert keys("fixed") == ["failed"], keys("fixed")
print("ok replay")

# With Celery's default acknowledgements, only the worker's events tell that a task has failed.
wait_for_results(task.id, "finished", "replayed")
assert app.control.enable_events(reply=True, limit=1, timeout=60)
failing, dismissed = charge.apply_async(("order-1",), headers={"order": "4711"}), charge.delay("order-2")
for task in (failing, dismissed):
    wait_for_results(task.id, "failed", "retried", "retried", "raised")
[group] = api(HISTORY + "failures/groups")["items"]
assert (group["name"], group["count"]) == (charge.name, 2), group
# Debian's Celery reports only a wrapper of the exception, so the broker takes the end of the traceback.
assert group["cause"] in ("ConnectionError('no reply for #')", "ConnectionError: no reply for #"), group
assert api(f"{HISTORY}failures?id={dismissed.id}", "DELETE")["dismissed"] == 1

assert replay(group=group["id"]) == (1, 0)  # too early, so the task fails again
wait_for_results(failing.id, "failed", "retried", "retried", "raised", "replayed", "raised")
Path(os.environ["EVENTS"] + ".reachable").touch()
task = charge.delay("order-3", passing_errors=1)
wait_for_results(task.id, "succeeded", "retried", "succeeded")
assert [replay(name=charge.name)[0], replay(result="failed")[0]] == [1, 0]
wait_for_results("4711", "succeeded", "retried", "retried", "raised", "replayed", "raised", "replayed", "succeeded")
assert keys("charged") == ["order-3", "order-1"], keys("charged")

# A rejection and its event are one failure. The retry of a replayed task is no further replay.
Path(os.environ["EVENTS"] + ".fixed").unlink()
task = broken.delay("retried", retries=1)
wait_for_results(task.id, "failed", "raised")
Path(os.environ["EVENTS"] + ".fixed").touch()
assert replay(id=task.id, result="failed") == (1, 0)
wait_for_results(task.id, "succeeded", "raised", "replayed", "retried", "succeeded")
assert api(HISTORY + "failures")["items"] == []
print("ok events")
