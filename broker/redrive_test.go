package broker

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// discardReturns ignores returned messages.
type discardReturns struct{}

func (discardReturns) Return(message.Code, string, queue.Content) {}

// publish sends a message with headers.
func (c *client) publish(exchange, key, body string, headers message.Table) {
	c.t.Helper()
	p := c.NewPublisher(1, discardReturns{})
	defer p.Close()
	props := message.Properties{Headers: headers, Flags: message.FlagHeaders}
	raw := props.Append(nil)
	v, err := message.ScanProperties(raw)
	if err == nil {
		route := message.AppendRoute(nil, exchange, key)
		err = p.Publish(&message.Publish{
			Route: route, Exchange: []byte(exchange), RoutingKey: []byte(key),
		}, raw, &v, []byte(body), nil)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	p.Flush()
}

// describeQueue lists the messages of a queue as "body exchange key headers".
func (c *client) describeQueue(name string) string {
	c.t.Helper()
	q, err := c.Queue(name, Read)
	if err != nil {
		c.t.Fatal(err)
	}
	p, err := q.Browse(c.t.Context(), queue.BrowseOptions{Limit: 500, Truncate: -1})
	if err != nil {
		c.t.Fatal(err)
	}
	var out []string
	for _, m := range p.Items {
		x, key := message.SplitRoute(m.Route)
		props, _ := message.ParseProperties(m.Props)
		s := fmt.Sprintf("%s %s %s", m.Body, x, key)
		for _, f := range props.Headers {
			if f.Name != "x-death" {
				s += fmt.Sprintf(" %s=%v", f.Name, f.Value)
			}
		}
		out = append(out, s)
	}
	return strings.Join(out, ", ")
}

// redrive runs a redrive job on the queue "dlq" to completion.
func (n *node) redrive(user string, o RedriveOptions) RedriveJob {
	n.t.Helper()
	id, err := n.client(user, "/").Redrive("dlq", o)
	n.must(err)
	n.Redrives.wg.Wait()
	for _, j := range n.Redrives.List("/", "dlq") {
		if j.ID == id {
			return j
		}
	}
	n.t.Fatal("no job")
	return RedriveJob{}
}

// fillDeadLetters fills "dlq" with dead letters from the queue "q", which the exchange "x" had
// routed.
func fillDeadLetters(n *node, bodies ...string) *client {
	n.t.Helper()
	c := n.client("guest", "/")
	n.must(c.declareExchange(ExchangeDeclare{Exchange: "x", Type: "fanout"}))
	n.must(c.declare(QueueDeclare{Queue: "q"}))
	n.must(c.declare(QueueDeclare{Queue: "q2"}))
	n.must(c.declare(QueueDeclare{Queue: "dlq"}))
	for _, q := range []string{"q", "q2"} {
		n.must(c.bind(q, "x", ""))
	}
	for i, body := range bodies {
		death := message.Table{{Name: "queue", Value: "q"}, {Name: "exchange", Value: "x"}, {Name: "routing-keys", Value: message.Array{"k"}}}
		older := message.Table{{Name: "queue", Value: "q2"}, {Name: "exchange", Value: ""}}
		c.publish("", "dlq", body,
			message.Table{{Name: "n", Value: int32(i)}, {Name: "x-death", Value: message.Array{death, older}},
				{Name: "x-first-death-queue", Value: "q"}, {Name: "x-last-death-reason", Value: "rejected"}, {Name: "x-delivery-count", Value: int64(7)}})
	}
	return c
}

// trustDeathHeaders selects a compatibility level that accepts x-death headers from publishers.
func trustDeathHeaders(o *Options) { o.Compatibility = "3.10" }

func TestRedrive(t *testing.T) {
	name, key := "x", "other"
	const headers = " x-redrive-count=1 x-redrive-from=dlq"
	for _, c := range []struct {
		name       string
		o          RedriveOptions
		want       RedriveJob
		q, q2, dlq string
	}{
		{"to the queue", RedriveOptions{}, RedriveJob{Scanned: 2, Moved: 2}, "a x k n=0" + headers + ", b x k n=1" + headers, "", ""},
		{"limit", RedriveOptions{Limit: 1}, RedriveJob{Scanned: 1, Moved: 1}, "a x k n=0" + headers, "", "b"},
		{"filter", RedriveOptions{Match: func(c *queue.Content) bool { return string(c.Body) == "b" }}, RedriveJob{Scanned: 2, Moved: 1}, "b x k n=1" + headers, "", "a"},
		{"to the exchange", RedriveOptions{ToExchange: true, Limit: 1}, RedriveJob{Scanned: 1, Moved: 1}, "a x k n=0" + headers, "a x k n=0" + headers, "b"},
		{"to another", RedriveOptions{Exchange: &name, RoutingKey: &key, Limit: 1}, RedriveJob{Scanned: 1, Moved: 1}, "a x other n=0" + headers, "a x other n=0" + headers, "b"},
		{"by its own key", RedriveOptions{Exchange: &name, Limit: 1}, RedriveJob{Scanned: 1, Moved: 1}, "a x dlq n=0" + headers, "a x dlq n=0" + headers, "b"},
		{"dry", RedriveOptions{DryRun: true}, RedriveJob{Scanned: 2, Moved: 2, DryRun: true, Targets: []RedriveTarget{{"q", 2}}}, "", "", "ab"},
		{"dry to the exchange", RedriveOptions{DryRun: true, ToExchange: true, Seqs: []uint64{2}}, RedriveJob{Scanned: 1, Moved: 1, DryRun: true, Targets: []RedriveTarget{{"q", 1}, {"q2", 1}}}, "", "", "ab"},
		{"copy", RedriveOptions{Copy: true, Limit: 1}, RedriveJob{Scanned: 1, Moved: 1}, "a x k n=0" + headers, "", "ab"},
		{"nowhere", RedriveOptions{Discard: true, Limit: 1}, RedriveJob{Scanned: 1, Moved: 1}, "", "", "b"},
		{"to nowhere, dry", RedriveOptions{Discard: true, DryRun: true}, RedriveJob{Scanned: 2, Moved: 2, DryRun: true}, "", "", "ab"},
		{"selected, one of them missing", RedriveOptions{Seqs: []uint64{2, 7}}, RedriveJob{Scanned: 1, Moved: 1, Missed: 1}, "b x k n=1" + headers, "", "a"},
		{"none selected", RedriveOptions{Seqs: []uint64{}}, RedriveJob{}, "", "", "ab"},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := newNode(t, trustDeathHeaders)
			cl := fillDeadLetters(n, "a", "b")
			j := n.redrive("guest", c.o)
			c.want.ID, c.want.VHost, c.want.Queue, c.want.State = j.ID, "/", "dlq", "done"
			c.want.Started, c.want.Ended = j.Started, j.Ended
			if !reflect.DeepEqual(j, c.want) {
				t.Errorf("got %+v, want %+v", j, c.want)
			}
			left := ""
			for _, s := range strings.Split(cl.describeQueue("dlq"), ", ") {
				left += strings.Split(s, " ")[0]
			}
			if cl.describeQueue("q") != c.q || cl.describeQueue("q2") != c.q2 || left != c.dlq {
				t.Errorf("q has %q, want %q; q2 %q, want %q; dlq %q, want %q", cl.describeQueue("q"), c.q, cl.describeQueue("q2"), c.q2, left, c.dlq)
			}
		})
	}
}

// A full queue rejects copies too. A job that copies into its own source queue does not copy the
// copies.
func TestRedriveCopies(t *testing.T) {
	n := newNode(t, trustDeathHeaders)
	c := fillDeadLetters(n, "a", "b")
	n.must(c.declare(QueueDeclare{
		Queue: "full", Arguments: message.Table{{Name: "x-max-length", Value: int64(1)},
			{Name: "x-overflow", Value: "reject-publish"}},
	}))
	name, full, itself := "", "full", "dlq"
	if j := n.redrive("guest", RedriveOptions{
		Exchange: &name, RoutingKey: &full, Copy: true,
	}); j.Moved != 1 || j.Refused != 1 {
		t.Errorf("%+v", j)
	}
	if j := n.redrive("guest", RedriveOptions{Exchange: &name, RoutingKey: &itself, Copy: true}); j.Moved != 2 ||
		strings.Count(c.describeQueue("dlq"), ", ") != 3 {
		t.Errorf("%+v, and %q", j, c.describeQueue("dlq"))
	}
}

// A repeated redrive increments x-redrive-count and records the latest source queue.
func TestRepeatedRedriveUpdatesHeaders(t *testing.T) {
	n := newNode(t, trustDeathHeaders)
	c := fillDeadLetters(n)
	c.publish("", "dlq", "a", message.Table{
		{Name: redriveCountHeader, Value: int64(4)}, {Name: redriveFromHeader, Value: "old"},
	})
	name := ""
	key := "q"
	n.redrive("guest", RedriveOptions{Exchange: &name, RoutingKey: &key})
	if got := c.describeQueue("q"); got != "a  q x-redrive-count=5 x-redrive-from=dlq" {
		t.Error(got)
	}
}

// Unroutable and rejected messages stay in the source queue and are counted. The other messages
// keep their order.
func TestRedriveKeepsUndeliverableMessages(t *testing.T) {
	n := newNode(t, trustDeathHeaders)
	c := fillDeadLetters(n, "a")
	c.publish("", "dlq", "lost", nil)
	n.must(c.declare(QueueDeclare{
		Queue: "full", Arguments: message.Table{{Name: "x-max-length", Value: int64(1)},
			{Name: "x-overflow", Value: "reject-publish"}},
	}))
	j := n.redrive("guest", RedriveOptions{})
	if j.Moved != 1 || j.Unroutable != 1 || c.describeQueue("dlq") != "lost  dlq" {
		t.Errorf("%+v, and %q", j, c.describeQueue("dlq"))
	}
	c.publish("", "dlq", "more", nil)
	name, key := "", "full"
	j = n.redrive("guest", RedriveOptions{Exchange: &name, RoutingKey: &key})
	if j.Moved != 1 || j.Refused != 1 || c.describeQueue("dlq") != "more  dlq" || !strings.HasPrefix(c.describeQueue("full"), "lost") {
		t.Errorf("%+v, and %q", j, c.describeQueue("dlq"))
	}
}

// A redrive needs read permission on the source and write permission on the target.
func TestRedriveNeedsPermissions(t *testing.T) {
	n := newNode(t, trustDeathHeaders)
	c := fillDeadLetters(n, "a")
	n.user("u")
	put := func(read, write string) {
		_, err := n.Users.PutPermission(t.Context(), meta.Permission{User: "u", VHost: "/", Read: read, Write: write})
		n.must(err)
	}
	put("", ".*")
	_, err := n.client("u", "/").Redrive("dlq", RedriveOptions{})
	expectAMQPError(t, err, message.AccessRefused, "access to queue 'dlq' in vhost '/' refused for user 'u'")
	put(".*", "x")
	if j := n.redrive("u", RedriveOptions{}); j.Refused != 1 || j.Moved != 0 || c.describeQueue("q") != "" {
		t.Errorf("%+v", j)
	}
	name := "amq.direct"
	_, err = n.client("u", "/").Redrive("dlq", RedriveOptions{Exchange: &name})
	expectAMQPError(t, err, message.AccessRefused, "access to exchange 'amq.direct' in vhost '/' refused for user 'u'")
	name = "nosuch"
	_, err = n.client("u", "/").Redrive("dlq", RedriveOptions{Exchange: &name})
	expectAMQPError(t, err, message.NotFound, "no exchange 'nosuch' in vhost '/'")
	put(".*", "q")
	if j := n.redrive("u", RedriveOptions{}); j.Moved != 1 {
		t.Errorf("%+v", j)
	}
}

// A message that was published with CC has several routing keys in its x-death header.
func TestRedriveChecksTopicPermissionForEveryKey(t *testing.T) {
	n := newNode(t, trustDeathHeaders)
	c := fillDeadLetters(n)
	n.user("u")
	_, err := n.Users.PutPermission(t.Context(), meta.Permission{User: "u", VHost: "/", Read: ".*", Write: ".*"})
	n.must(err)
	c.BindQueue(&QueueBind{Queue: "q", Exchange: "amq.topic", RoutingKey: "secret"}, n.must)
	death := message.Table{{Name: "exchange", Value: "amq.topic"}, {Name: "routing-keys", Value: message.Array{"public", "secret"}}}
	c.publish("", "dlq", "m", message.Table{{Name: "x-death", Value: message.Array{death}}})
	redrive := func(write string) RedriveJob {
		_, err := n.Users.PutTopicPermission(t.Context(), meta.TopicPermission{
			User: "u", VHost: "/", Exchange: "amq.topic", Write: write,
		})
		n.must(err)
		return n.redrive("u", RedriveOptions{ToExchange: true})
	}
	if j := redrive("^public$"); j.Refused != 1 || j.Moved != 0 {
		t.Fatalf("without permission for the second key: %+v", j)
	}
	if j := redrive("^(public|secret)$"); j.Moved != 1 {
		t.Errorf("with permission for both keys: %+v", j)
	}
}

// A job keeps to its rate and can be cancelled. Only one job at a time may move messages from a
// queue.
func TestRedriveRate(t *testing.T) { synctest.Test(t, testRedriveRate) }

func testRedriveRate(t *testing.T) {
	clock := testkit.NewManualClock(clockStart)
	n := newNode(t, trustDeathHeaders, func(o *Options) { o.Clock = clock })
	fillDeadLetters(n, strings.Split("abcdefghijklmnopqrstuvwxyz", "")...)
	id, err := n.client("guest", "/").Redrive("dlq", RedriveOptions{Rate: 20})
	n.must(err)
	moved := func(want int) {
		t.Helper()
		synctest.Wait()
		if j := n.Redrives.List("/", "dlq")[0]; j.Moved != want {
			t.Fatalf("%d moved, want %d", j.Moved, want)
		}
	}
	moved(2)
	_, err = n.client("guest", "/").Redrive("dlq", RedriveOptions{})
	expectAMQPError(t, err, message.PreconditionFailed, fmt.Sprintf("queue 'dlq' in vhost '/' is already being redriven by job %d", id))
	_, err = n.client("guest", "/").Redrive("dlq", RedriveOptions{DryRun: true}) // moves nothing
	n.must(err)
	clock.Advance(100 * time.Millisecond)
	moved(4)
	if n.Redrives.Cancel("/", "q", id) || !n.Redrives.Cancel("/", "dlq", id) {
		t.Error("the wrong job was found")
	}
	synctest.Wait()
	if j := n.Redrives.List("/", "dlq")[0]; j.State != "cancelled" || j.Moved != 4 {
		t.Errorf("%+v", j)
	}
}

func deleteDLQ(c *client) error {
	done := make(chan error, 1)
	c.DeleteQueue(&QueueDelete{Queue: "dlq"}, func(_ int, err error) { done <- err })
	return <-done
}

// A job fails when its queue, its user or its permission is removed. Moved messages stay moved, and
// the rest stay in the queue.
func TestRedriveFailsWhenAccessIsLost(t *testing.T) {
	const notFound, accessRefused = "no queue 'dlq' in vhost '/'", "access to queue 'dlq' in vhost '/' refused for user 'u'"
	for _, c := range []struct {
		name, reason string
		do           func(n *node) error
	}{
		{"queue", notFound, func(n *node) error { return deleteDLQ(n.client("guest", "/")) }},
		{"queue of the same name", "queue 'dlq' in vhost '/' was deleted and redeclared during the redrive", func(n *node) error {
			cl := n.client("guest", "/")
			return errors.Join(deleteDLQ(cl), cl.declare(QueueDeclare{Queue: "dlq"}))
		}},
		{"virtual host", notFound, func(n *node) error { return n.VHosts.Delete(n.t.Context(), "/") }},
		{"user", accessRefused, func(n *node) error { return n.Users.Delete(n.t.Context(), "u") }},
		{"permission", accessRefused, func(n *node) error {
			_, err := n.Users.PutPermission(n.t.Context(), meta.Permission{User: "u", VHost: "/", Write: ".*"})
			return err
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				clock := testkit.NewManualClock(clockStart)
				n := newNode(t, trustDeathHeaders, func(o *Options) { o.Clock = clock })
				fillDeadLetters(n, "a", "b", "c", "d")
				n.user("u")
				_, err := n.Users.PutPermission(t.Context(), meta.Permission{User: "u", VHost: "/", Read: ".*", Write: ".*"})
				n.must(err)
				_, err = n.client("u", "/").Redrive("dlq", RedriveOptions{Rate: 1})
				n.must(err)
				synctest.Wait()
				n.must(c.do(n))
				clock.Advance(time.Second)
				synctest.Wait()
				j := n.Redrives.List("/", "dlq")[0]
				if j.State != "failed" || j.Moved != 1 || !strings.HasSuffix(j.Reason, c.reason) || j.Ended.IsZero() {
					t.Errorf("%+v, want %q", j, c.reason)
				}
			})
		})
	}
}

// The broker remembers all running jobs and the latest finished ones, and limits how many run.
func TestRedrivesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := testkit.NewManualClock(clockStart)
		n := newNode(t, trustDeathHeaders, func(o *Options) { o.Clock = clock })
		cl := fillDeadLetters(n, "a", "b")
		slow, err := n.client("guest", "/").Redrive("dlq", RedriveOptions{Rate: 1})
		n.must(err)
		begin := func(i int) error {
			name := fmt.Sprintf("q%d", i)
			n.must(cl.declare(QueueDeclare{Queue: name}))
			if i >= 2*maxRedriveJobs { // these jobs keep running
				cl.publish("", name, "a", nil)
				cl.publish("", name, "b", nil)
			}
			x, key := "", "q"
			_, err := n.client("guest", "/").Redrive(name, RedriveOptions{Rate: 1, Exchange: &x, RoutingKey: &key})
			synctest.Wait()
			return err
		}
		all := map[uint64]bool{}
		for i := range 2 * maxRedriveJobs {
			n.must(begin(i))
			for _, r := range n.Redrives.jobs {
				all[r.ID] = true
			}
		}
		if len(all) != 1+2*maxRedriveJobs || len(n.Redrives.jobs) != maxRedriveJobs ||
			n.Redrives.List("/", "dlq")[0].ID != slow {
			t.Errorf("%d ids, %d jobs", len(all), len(n.Redrives.jobs))
		}
		for i := range maxRedriveJobs - 1 {
			n.must(begin(2*maxRedriveJobs + i))
		}
		expectAMQPError(t, begin(4*maxRedriveJobs), message.PreconditionFailed, fmt.Sprintf("too many redrive jobs: %d are running; wait for one to finish or cancel one", maxRedriveJobs))
	})
}
