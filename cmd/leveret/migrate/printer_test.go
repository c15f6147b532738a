package migrate

import (
	"strings"
	"testing"
	"time"
)

func testQueues() []*queue {
	named := func(name string) queueInfo { return queueInfo{object: object{"/", name}} }
	return []*queue{
		{queueInfo: named("a"), hasShovel: true, state: done, moved: 1234567},
		{queueInfo: named("b\x1b[2J"), hasShovel: true, state: copying, backlog: 1000},
		{queueInfo: named("c"), hasShovel: true, state: failed, note: "the cause is long"},
	}
}

func TestTerminalProgressIsRedrawnAndFits(t *testing.T) {
	var out strings.Builder
	p := newPrinter(&out)
	p.size = func() (int, int) { return 60, 8 }
	const progress = `
VHOST  QUEUE       STATE    MOVED  BACKLOG  CONSUMERS  NOTE
/      c           failed   0      0        0          the 
/      b\u001b[2J  copying  0      1,000    0
... and 1 more
1,234,567 messages moved, 1,000 left, 0/s. Queues: 1 failed
Next: fix the queues that are failed or blocked.
`
	p.progress(testQueues(), time.Unix(0, 0))
	p.progress(testQueues(), time.Unix(1, 0))
	if want := "Warning: queue \"c\" in vhost \"/\": the cause is long\n" + progress + "\r\x1b[7A\x1b[J" + progress; out.String() != want {
		t.Errorf("got\n%q\nwant\n%q", &out, want)
	}
}

func TestPlainProgressLogsChanges(t *testing.T) {
	var out strings.Builder
	p, queues, start := newPrinter(&out), testQueues()[1:2], time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	p.progress(queues, start)
	p.progress(queues, start.Add(time.Second))
	queues[0].state, queues[0].moved, queues[0].backlog = switchConsumers, 1000, 0
	p.progress(queues, start.Add(summaryInterval))
	const want = `12:00:00 queue "b\x1b[2J" in vhost "/": copying
12:00:00 0 messages moved, 1,000 left, 0/s. Queues: 1 copying. Next: wait until all queues have caught up.
12:00:10 queue "b\x1b[2J" in vhost "/": switch consumers
12:00:10 1,000 messages moved, 0 left, 100/s. Queues: 1 switch consumers. Next: restart the consumers with Leveret's address.
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &out, want)
	}
}
