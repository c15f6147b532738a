package browser

import (
	"fmt"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// recordTasks declares the queue tasks with a history stream.
func (n *node) recordTasks() {
	n.t.Helper()
	n.Declare("history", true, amqp.Table{"x-queue-type": "stream"})
	n.Declare("tasks", true, findArguments)
	n.setTaskPolicy(`"history-stream":"history"`)
}

// finishTask publishes a task whose body is its ID, and ends it as acked, rejected or cancelled.
func (n *node) finishTask(name, id, result string) {
	n.t.Helper()
	n.publishTask(id, id, amqp.Table{"task": name})
	switch result {
	case "acked":
		n.must(n.Pull("tasks").Ack(false))
	case "rejected":
		n.must(n.Pull("tasks").Reject(false))
	default:
		n.callAPI("DELETE", "leveret/"+tasksAPI+"/messages?id="+id, "")
	}
}

// TestFinishedTasks goes from the setup help through the lists and totals to each kind of replay.
func TestFinishedTasks(t *testing.T) {
	const name = markup + "&a=b #1" // must be escaped in URLs
	n := start(t)
	p := n.openUI("#/tasks")
	p.see("leveret ctl set_policy celery")
	n.Declare("tasks", true, findArguments)
	n.setTaskPolicy(`"history-stream":"history"`)
	p.click("By name")
	p.see("The stream history, which records tasks, does not exist.")
	n.recordTasks()
	p.click("Failed")
	p.see("task_acks_on_failure_or_timeout = False")

	n.finishTask(name, "a", "acked")
	n.finishTask(name, "b", "rejected")
	n.finishTask(name, "c", "cancelled")
	n.finishTask("other", "d", "rejected")
	for i := range 100 {
		n.finishTask("filler", fmt.Sprint(i), "acked")
	}
	n.awaitAPI(tasksAPI, `"pending":0,"copied":104`)
	p.click("Finished")
	p.see("100 entries of history. Older entries are not included.")
	p.click("Load older tasks")
	p.see("104 entries of history. As of")
	p.click("By name")
	p.seeRow("Totals by name", name+"|3|1|1|1|")
	p.click(name)
	p.seeRow("Tasks", name+"|b|Rejected|tasks|1|")
	p.seeRow("Tasks", name+"|a|Finished|tasks|1|") // Celery also acknowledges a task that fails

	replay := func(count int, noun, bodies string) {
		t.Helper()
		p.click(fmt.Sprint("Replay ", count, noun))
		n.awaitAPI(tasksAPI, fmt.Sprintf(`"messages_ready":%d,`, count))
		p.see(fmt.Sprintf("Replayed %d message", count))
		p.click("Close")
		n.wantMessages("tasks", bodies)
	}
	p.click("Replay all matching…")
	p.see("1 message will be replayed; 1 skipped (finished with an unknown result).")
	n.finishTask(name, "after-the-preview", "rejected")
	n.awaitAPI(tasksAPI, `"pending":0,"copied":105`)
	replay(1, " task", "b")

	p.clickNear("Cancelled", "Select row")
	p.click("Replay 1 selected…")
	p.see("This includes 1 cancelled task.")
	replay(1, " task", "c")

	p.click("Failed") // keeps the name
	p.seeTexts("td button.name", name)
	p.click("Replay all matching…")
	replay(1, " task", "after-the-preview") // the replay of b has resolved its failure

	p.fill("Task name", "other")
	p.click("Refresh")
	p.click("other")
	p.seeTexts("dialog pre", "d")
	p.click("Replay…")
	replay(1, " task", "d")
}

// TestTaskControl reschedules a task, runs it, and cancels it while a consumer has it.
func TestTaskControl(t *testing.T) {
	const id = markup + "&id=a+b #1"
	n := start(t)
	n.recordTasks()
	n.Declare("bystander", true, findArguments)
	headers := dueIn(time.Hour)
	headers["task"] = markup
	n.publishTask(id, "report", headers)
	p := n.openUI(tasksPage + "/scheduled")
	p.seeTexts("td.key", markup+"|"+id)
	p.click("Manage task")
	p.see("Found 1 message.")
	p.navigate("#/tasks/find?id=nothing")
	p.see("No task with this ID was found in bystander and tasks.")
	p.fill("Task ID", id)
	p.click("Find")
	p.seeTexts(".find h2", markup)

	p.click("Reschedule…")
	day := time.Now().AddDate(0, 0, 3).Format(time.DateOnly)
	p.fill("Due time", day+"T12:34:56")
	p.click("Reschedule")
	p.seeRow("Matches", "Scheduled|0|–|due "+day+" 12:34:56|")
	p.click("Run now…")
	p.click("Run now")
	p.seeRow("Matches", "Ready|")

	held := n.Pull("tasks")
	p.click("Cancel messages…")
	p.see("A running worker still processes a task that it has received.")
	p.click("Cancel 1 message")
	p.seeRow("Matches", "Unacknowledged, cancelled|")
	n.must(held.Reject(true))
	n.awaitAPI(tasksAPI, `"pending":0,"copied":1`)
	p.click("Find")
	p.seeRow("Matches", "Finished: cancelled|")
}

// TestTimeHistograms enables the histograms in the policy form, and finds a slow task in them.
func TestTimeHistograms(t *testing.T) {
	n := start(t)
	n.Declare("tasks", true, nil)
	p := n.openUI(tasksPage + "/charts")
	p.see("the setting time-histograms or history-stream")
	p.navigate("#/policies")
	p.click("Add policy")
	p.fill("Name", "tasks")
	p.fill("Pattern (regex)", "^tasks$")
	p.click("Advanced settings")
	p.click("Time histograms")
	p.fill("Deduplication header", "message-id")
	p.fill("Cache TTL", "1h")
	p.click("Save for 1 queue")
	p.see("Saved tasks.")
	n.awaitAPI(tasksAPI, `"cache-ttl":3600000,"deduplication-header":"message-id"`)

	n.publishTask("1", "slow", nil)
	n.clock.advance(6 * time.Minute)
	d := n.Pull("tasks")
	n.clock.advance(2 * time.Minute)
	n.must(d.Ack(false))
	p.navigate(tasksPage + "/charts")
	p.seeRow("Waiting time", "≤ 30 min||1")
	p.seeRow("Processing time", "≤ 5 min||1")
	p.see("p95 ≤ 5 min")
}

// TestTaskPermissions checks that the page offers only what the user may do, and says what is missing.
func TestTaskPermissions(t *testing.T) {
	t.Parallel()
	for _, user := range []struct{ name, read, list, search string }{
		{"no-access", "", "read permission on a history stream: history.", "read permission on a queue: tasks."},
		{"auditor", ".*", "Rejected", "Rescheduling requires the write permission"},
	} {
		t.Run(user.name, func(t *testing.T) {
			n := start(t)
			n.addTasks("report")
			n.addUser(user.name, "management", "", "", user.read)
			p := n.openUIAs(user.name, "#/tasks")
			p.see(user.list)
			p.seeNo("Replay")
			p.click("Schedules")
			p.see("You need the policymaker tag")
			p.navigate("#/tasks/find?id=report")
			p.see(user.search)
			p.seeNo("Run now")
		})
	}
}

// addTasks adds a failed task that is scheduled again, and a schedule. name is also their ID. A second failed task
// of that name is left for a replay.
func (n *node) addTasks(name string) {
	n.t.Helper()
	n.recordTasks()
	n.finishTask(name, "other", "rejected")
	n.finishTask(name, name, "rejected")
	headers := dueIn(time.Hour)
	headers["task"] = name
	n.publishTask(name, "later", headers)
	n.setSchedule(name, `"cron":"@yearly","queue":"tasks","celery":{"task":"`+name+`"}`)
	n.awaitAPI(tasksAPI, `"pending":0,"copied":2`)
}

// taskViews returns the pages and dialogs for addTasks.
func taskViews(name string) []view {
	prefix, find := "tasks-"+name[:4], "#/tasks/find?id="+name
	return []view{
		{prefix, "#/tasks", nil},
		{prefix + "-empty", "#/tasks/failed?task=none", nil},
		{prefix + "-names", "#/tasks/names", nil},
		{prefix + "-details", "#/tasks", openDialog(name)},
		{prefix + "-replay", "#/tasks?task=" + name, func(p *page) { p.click("Replay all matching…"); p.see("Replay 1") }},
		{prefix + "-find", find, func(p *page) { p.see("Found 2 messages.") }},
		{prefix + "-reschedule", find, openDialog("Reschedule…")},
		{prefix + "-schedules", "#/tasks/schedules", nil},
		{prefix + "-edit", "#/tasks/schedules", func(p *page) { p.scheduleAction(name, "Edit…"); p.see("Next runs in") }},
		{prefix + "-messages", tasksPage + "/scheduled", func(p *page) { p.see("task ID") }},
		{prefix + "-times", tasksPage + "/charts", func(p *page) { p.see("2 samples") }},
	}
}
