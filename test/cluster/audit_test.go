package cluster

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// auditTrail follows the audit lines of all nodes, and their events.
type auditTrail struct {
	t      *testing.T
	nodes  []*node
	seeds  []string
	seen   []int // lines of each node
	events <-chan amqp.Delivery
}

func startAudited(t *testing.T, count int) *auditTrail {
	const plugins = "enabled_plugins = rabbitmq_stream,leveret_kafka,rabbitmq_mqtt,rabbitmq_event_exchange\n"
	a := &auditTrail{t: t, seen: make([]int, count)}
	if count == 1 {
		a.nodes = []*node{prepareStandalone(t, testcluster.Reserve(t, 1), 0)}
		a.nodes[0].Configure(plugins)
	} else {
		a.nodes = prepareCluster(t, count, fixedLeaders+plugins)
	}
	a.seeds = listenForKafka(a.nodes...)
	for _, n := range a.nodes {
		n.Launch()
	}
	for _, n := range a.nodes {
		n.Await()
		n.awaitResponse(":15672/api/leveret/checks/seen-messages", `"ok"`)
	}
	ch := a.nodes[0].open()
	a.events = ch.Deliveries(ch.Temporary("amq.rabbitmq.event", "audit.#"), true)
	return a
}

var auditLine = regexp.MustCompile(`audit: (\w+) (\w+) .*`)

// expect requires that the cluster has logged exactly these lines since the last call, and has published one event for
// each. * matches a value.
func (a *auditTrail) expect(want ...string) {
	a.t.Helper()
	events := client.Take(a.t, a.events, len(want))
	time.Sleep(100 * time.Millisecond) // for duplicates
	var got []string
	for i, n := range a.nodes {
		lines := auditLine.FindAllString(n.Output(), -1)
		got, a.seen[i] = append(got, lines[a.seen[i]:]...), len(lines)
	}
	if len(got) != len(want) || len(a.events) > 0 {
		a.t.Fatalf("got the lines %q, want %q", got, want)
	}
	for _, line := range want {
		pattern := regexp.MustCompile("^audit: " + strings.ReplaceAll(regexp.QuoteMeta(line), `\*`, `\S+`) + "$")
		if !slices.ContainsFunc(got, pattern.MatchString) {
			a.t.Errorf("got the lines %q, want %q", got, line)
		}
		if !slices.ContainsFunc(events, func(d amqp.Delivery) bool { return describes(d, line) }) {
			a.t.Errorf("no event describes %q: %v", line, events)
		}
	}
}

// describes reports whether an event has the action and the fields of a line.
func describes(event amqp.Delivery, line string) bool {
	words := strings.Fields(strings.Replace(line, " by=", " user_who_performed_action=", 1))
	return event.RoutingKey == "audit."+words[0]+"."+words[1] && !slices.ContainsFunc(words[2:], func(field string) bool {
		name, value, _ := strings.Cut(field, "=")
		return value != "*" && fmt.Sprint(event.Headers[name]) != value
	})
}

func (a *auditTrail) must(_ any, err error) {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
}

// request sends a request to the last node, which hosts no queue, and then calls expect.
func (a *auditTrail) request(methodAndPath, body string, want ...string) {
	a.t.Helper()
	method, path, _ := strings.Cut(methodAndPath, " ")
	a.must(a.nodes[len(a.nodes)-1].Request(method, ":15672/api/"+path, body))
	a.expect(want...)
}

func TestOperationsAreAuditedOnce(t *testing.T) {
	for _, count := range []int{1, 3} {
		testcluster.RunCase(t, fmt.Sprint(count, " nodes"), func(t *testing.T) {
			a := startAudited(t, count)
			a.checkPurgeAndDeletion()
			a.checkQuietOperations()
			a.checkTasks()
			a.checkContainers()
			a.checkStreamProtocol()
			a.checkKafka()
			a.checkExports()
		})
	}
}

// The counts include the messages that clients are not told of: an unacknowledged and a parked one.
func (a *auditTrail) checkPurgeAndDeletion() {
	home := a.nodes[0]
	home.put("policies/%2f/single", `{"pattern":"^single","definition":{"ha-mode":"exactly","ha-params":1}}`)
	for _, name := range []string{"single", "default", "quorum"} {
		for _, n := range slices.Compact([]*node{home, a.nodes[len(a.nodes)-1]}) {
			kind := map[bool]string{true: "quorum", false: "classic"}[name == "quorum"]
			home.declareFilled(name, amqp.Table{"x-queue-type": kind, "x-schedule-header": "at"}, 3)
			ch := n.open()
			ch.Send("", name, amqp.Publishing{Headers: amqp.Table{"at": "soon"}})
			ch.Pull(name)
			if purged, err := ch.QueuePurge(name, false); purged != 2 {
				a.t.Fatalf("the reply to a purge is %d, %v", purged, err)
			}
			a.expect("queue purged vhost=/ queue=" + name + " messages=3 by=guest")
			a.must(ch.QueueDelete(name, false, kind == "classic", false))
			a.expect("queue deleted vhost=/ queue=" + name + " messages=1 by=guest")
			ch.Close()
		}
	}
	last := a.nodes[len(a.nodes)-1]
	for _, remove := range []struct {
		by  string
		run func(verb, path string)
	}{
		{"rmq-cli", func(verb, _ string) { last.mustRun("ctl", verb+"_queue q") }},
		{"guest", func(_, path string) { last.deleteByAPI("queues/%2f/q"+path+"?seen_messages=5", "") }},
		{"guest", func(verb, _ string) {
			path := map[string]string{"purge": "/queues/q/messages", "delete": "/queues/q"}[verb]
			a.must(nil, last.dialAMQP10().Begin().Request("DELETE", path, nil))
		}},
	} {
		home.declareFilled("q", quorumType, 5)
		remove.run("purge", "/contents")
		a.expect("queue purged vhost=/ queue=q messages=5 by=" + remove.by)
		publishRange(home, "q", 0, 4)
		remove.run("delete", "")
		a.expect("queue deleted vhost=/ queue=q messages=4 by=" + remove.by)
	}
	for replicas := 1; replicas <= len(a.nodes); replicas += 2 {
		home.declareFilled("s", streamWithReplicas(replicas), 7)
		a.request("DELETE queues/%2f/s", "", "queue deleted vhost=/ queue=s messages=7 by=guest")
	}
}

func (a *auditTrail) checkQuietOperations() {
	ch := a.nodes[0].open()
	exclusive := ch.Temporary("amq.fanout")
	ch.Publish(exclusive, amqp.Transient, "a", "b")
	a.must(nil, ch.Pull(exclusive).Ack(false))
	a.must(ch.QueuePurge(exclusive, false))
	ch.Declare("empty", false, nil)
	for verb, queue := range map[string]string{"purge": exclusive, "delete": ch.Temporary("amq.fanout")} {
		ch.Publish(queue, amqp.Transient, "a", "b")
		a.nodes[len(a.nodes)-1].mustRun("ctl", verb+"_queue "+queue) // only an operator can do this to another's queue
		a.expect("queue " + verb + "d vhost=/ queue=" + queue + " messages=2 by=rmq-cli")
	}
	for _, name := range []string{exclusive, "empty", "missing"} {
		a.must(ch.QueueDelete(name, false, false, false))
	}
	ch.Declare("full", false, nil)
	ch.Publish("full", amqp.Transient, "a")
	if _, err := ch.QueueDelete("full", false, true, false); err == nil {
		a.t.Fatal("a queue with a message was deleted with if-empty")
	}
	a.request("DELETE queues/%2f/full", "", "queue deleted vhost=/ queue=full messages=1 by=guest")
}

func (a *auditTrail) checkTasks() {
	const tasks, at = "leveret/queues/%2f/tasks/", " vhost=/ queue=tasks "
	ch := a.nodes[0].open()
	ch.Declare("done", true, amqp.Table{"x-queue-type": "stream"})
	ch.Declare("other", true, nil)
	ch.Declare("tasks", true, amqp.Table{"x-id-by": "message-id", "x-history-stream": "done", "x-schedule-header": "at"})
	for i := range 5 {
		ch.Send("", "tasks", amqp.Publishing{MessageId: fmt.Sprint(i)})
	}
	ch.Send("", "tasks", amqp.Publishing{MessageId: "later", Headers: amqp.Table{"at": time.Now().Add(time.Hour)}})
	a.request("PUT "+tasks+"pause/1h", "", "queue paused"+at+"duration=1h0m0s by=guest")
	a.request("PUT "+tasks+"resume", "", "queue resumed"+at+"by=guest")
	a.request("PUT "+tasks+"pause", "", "queue paused"+at+"by=guest")
	a.request("PUT "+tasks+"resume", "", "queue resumed"+at+"by=guest")
	a.request("PUT "+tasks+"resume", "")
	a.request("POST queues/%2f/tasks/get", `{"count":1,"ackmode":"reject_requeue_false","encoding":"auto"}`,
		"messages fetched"+at+"messages=1 ackmode=reject_requeue_false by=guest")
	a.request("DELETE "+tasks+"messages?id=1", "", "messages cancelled"+at+"messages=1 id=1 by=guest")
	a.request("DELETE "+tasks+"messages?id=1", "")
	a.request("POST "+tasks+"messages/reschedule?id=later", `{"at":"now"}`,
		"messages rescheduled"+at+"messages=1 id=later at=now by=guest")
	a.request("POST "+tasks+"republish", `{"seq":3,"routing_key":"other"}`,
		"messages republished"+at+"messages=1 seq=3 routing_key=other by=guest")
	a.request("POST "+tasks+"redrive", `{"to":{"queue":"other"},"dry_run":true}`)
	a.request("POST "+tasks+"redrive", `{"to":{"queue":"other"},"limit":2}`,
		"messages redriven"+at+"messages=2 job=* state=done to_queue=other by=guest")
	a.request("POST "+tasks+"redrive", `{"to":"nowhere"}`, "messages discarded"+at+"messages=2 job=* state=done by=guest")
	a.request("POST leveret/queues/%2f/done/redrive", `{"replay":true,"filter":{"id":"0"}}`,
		"messages replayed vhost=/ queue=done messages=1 job=* state=done id=0 by=guest")
	a.nodes[0].put("parameters/schedule/%2f/bill", `{"value":{"cron":"0 0 1 6 *","exchange":"","routing-key":"tasks"}}`)
	a.request("POST leveret/schedules/%2f/bill/run", "", "schedule triggered vhost=/ messages=1 schedule=bill id=* by=guest")
}

func (a *auditTrail) checkContainers() {
	home := a.nodes[0]
	home.put("exchanges/%2f/later", `{"type":"x-delayed-message","durable":true,"arguments":{"x-delayed-type":"direct"}}`)
	for _, delay := range []int{1, 1, 3_600_000, 3_600_000, 3_600_000} {
		home.open().Send("later", "typo", amqp.Publishing{Headers: amqp.Table{"x-delay": delay}})
	}
	home.awaitResponse(":15672/api/exchanges/%2f/later", `"messages_parked":2`, `"messages_delayed":5`)
	a.request("DELETE leveret/exchanges/%2f/later/parked", "",
		"messages discarded vhost=/ messages=2 exchange=later from=parked by=guest")
	id := regexp.MustCompile(`"id":(\d+)`).FindSubmatch(home.get(":15672/api/leveret/exchanges/%2f/later/delayed"))[1]
	a.request("DELETE leveret/exchanges/%2f/later/delayed/"+string(id), "",
		"messages cancelled vhost=/ messages=1 exchange=later id="+string(id)+" by=guest")
	a.request("DELETE exchanges/%2f/later", "", "exchange deleted vhost=/ messages=2 exchange=later by=guest")

	home.put("vhosts/shop", "")
	ch := client.Open(a.t, strings.TrimSuffix(home.URL(), "/")+"/shop")
	for _, kind := range []string{"classic", "quorum", "stream"} {
		ch.Declare(kind, true, amqp.Table{"x-queue-type": kind})
		ch.Publish(kind, amqp.Persistent, "a", "b")
	}
	ch.Close()
	a.request("DELETE vhosts/shop", "", "vhost deleted vhost=shop messages=6 queues=3 by=guest")

	device := mqtttest.Dial(a.t, home.ClientIP()+":1883", mqtttest.V5).
		Connect(mqtttest.Packet{CleanStart: true, UserName: "guest", Password: "guest"})
	device.Publish(mqtttest.Packet{Topic: "a", Payload: "on", QoS: 1, Retain: true})
	a.request("GET leveret/mqtt/retained/%2f?filter=a", "",
		"messages browsed vhost=/ messages=1 from=retained filter=a by=guest")
	a.request("DELETE leveret/mqtt/retained/%2f?filter=a", "",
		"messages discarded vhost=/ messages=1 from=retained filter=a by=guest")
}

func (a *auditTrail) checkStreamProtocol() {
	a.nodes[0].declareFilled("s", streamWithReplicas(len(a.nodes)), 7)
	c, err := streamtest.Dial(a.t.Context(), a.nodes[0].streamAddress())
	a.must(nil, err)
	defer c.Close()
	a.must(nil, c.StoreOffset("s", "app", 5))
	a.must(c.Offset("s", "app"))
	a.request("POST leveret/queues/%2f/s/reset-offset", `{"reference":"app"}`,
		"offsets reset vhost=/ queue=s reference=app by=guest")
	a.must(nil, c.DeleteStream("s"))
	a.expect("queue deleted vhost=/ queue=s messages=7 by=guest")
}

func (a *auditTrail) checkKafka() {
	const at = " vhost=/ queue=orders "
	c, ctx := newKafkaClient(a.t, a.seeds, kgo.RecordPartitioner(kgo.ManualPartitioner())), a.t.Context()
	admin, offsets := kadm.NewClient(c), kadm.Offsets{}
	a.must(admin.CreateTopic(ctx, 2, -1, nil, "orders"))
	for i := range int32(10) {
		a.must(c.ProduceSync(ctx, &kgo.Record{Topic: "orders", Partition: i % 2}).First())
	}
	offsets.AddOffset("orders", 0, 3, -1)
	for _, want := range [][]string{{"messages discarded" + at + "messages=3 by=guest"}, nil} {
		deleted, err := admin.DeleteRecords(ctx, offsets)
		a.must(nil, errors.Join(err, deleted.Error()))
		a.expect(want...)
	}
	offsets.AddOffset("orders", 1, 4, -1)
	a.must(nil, admin.CommitAllOffsets(ctx, "billing", offsets))
	a.request("POST leveret/kafka/groups/%2f/billing/reset", `{"to":"earliest","topic":"orders"}`,
		"offsets reset"+at+"messages=4 group=billing to=earliest partitions=2 skipped=0 repeated=4 by=guest")
	a.must(admin.DeleteOffsets(ctx, "billing", kadm.TopicsSet{"orders": {0: {}}}))
	a.expect("offsets deleted" + at + "group=billing partitions=1 by=guest")
	a.must(admin.DeleteGroup(ctx, "billing"))
	a.expect("offsets deleted vhost=/ group=billing by=guest")
	a.request("GET leveret/streams/%2f/orders/messages", "", "messages browsed"+at+"messages=7 by=guest")
	writer := newKafkaClient(a.t, a.seeds, kgo.TransactionalID("job"))
	a.must(admin.CreateTopic(ctx, 1, -1, nil, "drafts"))
	a.must(nil, writer.BeginTransaction())
	a.must(writer.ProduceSync(ctx, &kgo.Record{Topic: "drafts"}).First())
	a.request("DELETE leveret/kafka/transactions/%2f/job", "", "transaction aborted vhost=/ transactional_id=job by=guest")
	a.must(admin.DeleteTopic(ctx, "orders"))
	a.expect("superstream deleted" + at + "messages=7 partitions=2 by=guest")
}

func (a *auditTrail) checkExports() {
	const browse = "GET leveret/queues/%2f/other/messages"
	a.request("GET definitions", "", "definitions exported by=guest")
	a.request("GET definitions/%2f", "", "definitions exported vhost=/ by=guest")
	a.request("GET leveret/backup", "", "backup exported scope=node by=guest")
	if len(a.nodes) > 1 {
		a.request("POST leveret/backup/cluster", `{"unencrypted":true}`, "backup exported scope=cluster by=guest")
	}
	time.Sleep(time.Minute) // ends the interval
	a.request(browse, "", "messages browsed vhost=/ queue=other messages=3 by=guest")
	for range 4 {
		a.request(browse, "")
	}
	time.Sleep(time.Minute)
	a.expect("messages browsed vhost=/ queue=other messages=12 operations=4 by=guest")
}

func TestDeletionWithoutItsNodeIsAudited(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		a := startAudited(t, 3)
		a.nodes[0].put("policies/%2f/single", `{"pattern":"^single","definition":{"ha-mode":"exactly","ha-params":1}}`)
		for _, name := range []string{"single-1", "single-2"} {
			a.nodes[1].declareFilled(name, nil, 2)
		}
		a.nodes[1].Stop()
		a.request("DELETE queues/%2f/single-1", "", "queue deleted vhost=/ queue=single-1 by=guest")
		name := a.nodes[1].name(1)
		a.nodes[0].mustRun("ctl", "forget_cluster_node "+name)
		a.expect("node forgotten node=" + name + " queues=1 by=rmq-cli")
	})
}
