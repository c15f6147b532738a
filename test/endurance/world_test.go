package endurance

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const (
	day  = 24 * time.Hour
	week = 7 * day
	// rest is long enough for the periodic work of a node, and for rates to return to zero.
	rest = 75 * time.Second
	// patience is how long a healthy node may take to free a resource. Some statistics last for an hour.
	patience = 70 * time.Minute

	// The statistics and the buffer of recent log lines are limited, but would take long to reach their limits.
	commonConfig = `enabled_plugins = rabbitmq_management,rabbitmq_amqp1_0,rabbitmq_mqtt,rabbitmq_stomp,rabbitmq_stream,rabbitmq_shovel,rabbitmq_federation,leveret_kafka
mqtt.listeners.tcp.default = 0.0.0.0:1883
stomp.listeners.tcp.default = 0.0.0.0:61613
stream.listeners.tcp.default = 0.0.0.0:5552
kafka.listeners.tcp.default = 0.0.0.0:9092
kafka.allow_anonymous = true
kafka.initial_rebalance_delay = 0
management.sample_retention_policies.global.minute = 5
management.sample_retention_policies.basic.minute = 5
log.console.level = error
`
)

type object = map[string]any

// world is the nodes on which one habit runs.
type world struct {
	habit
	t          *testing.T
	nodes      []*testcluster.Node
	calendar   calendar
	memoryUsed atomic.Int64 // what each node compares with its watermark
	visits     int          // so far
	scratch    string       // a directory for the clients' files
}

// scale makes the nodes' buffers and logs small, so that a short run fills and recycles them.
func scale(o *server.Options) {
	o.Trial.LogSegmentSize, o.Trial.StreamFlushBytes, o.Trial.MetadataSnapshotEntries = 64<<10, 16<<10, 20
}

// forEach runs a scenario for the habits that it applies to, on one node and on three. A short run has a cluster
// only for the rows that ask for one.
func forEach(t *testing.T, applies func(habit) bool, scenario func(*world)) {
	testcluster.NeedVirtualTime(t, "it simulates weeks")
	for _, h := range habits {
		for count, name := range []string{1: "standalone", 3: "cluster"} {
			if name == "" || !applies(h) || count > 1 && testing.Short() && !h.shortCluster {
				continue
			}
			testcluster.RunCase(t, h.name+"/"+name, func(t *testing.T) {
				scenario(&world{habit: h, t: t, nodes: make([]*testcluster.Node, count), scratch: t.TempDir()})
			})
		}
	}
}

// open starts the nodes, and creates the habit's long-lived objects.
func (w *world) open(config string, options func(*server.Options)) {
	first := testcluster.Reserve(w.t, len(w.nodes))
	for i := range w.nodes {
		n, identity := testcluster.NewNode(w.t, first+i), ""
		if len(w.nodes) > 1 {
			identity = testcluster.ClusterConfig(first, i, len(w.nodes), "secret")
		}
		n.Configure(identity + commonConfig + config + "kafka.advertised_host = " + n.ClientIP() + "\n")
		n.UseAdjustableClock(true)
		n.SetOptions(func(o *server.Options) {
			o.Clock, o.Trial.MemoryUsed = skippingClock{o.Clock, &w.calendar}, w.memoryUsed.Load
			options(o)
		})
		w.nodes[i] = n
	}
	w.start()
	w.as(load{}, w.prepare)
}

func (w *world) start() {
	for _, n := range w.nodes {
		n.Launch()
	}
	for _, n := range w.nodes {
		n.Await()
	}
	if len(w.nodes) > 1 {
		for _, n := range w.nodes {
			client.AwaitNodes(w.t, n.API(), len(w.nodes))
		}
		time.Sleep(10 * time.Second) // the queues elect their leaders
	}
	for _, n := range w.nodes { // the API builds its routers at their first use
		for _, path := range []string{"health/checks/alarms", "queues", "leveret/streams"} {
			_, _ = n.Request("GET", ":15672/api/"+path, "")
		}
	}
}

// restart stops all nodes for a while, and returns how many bytes each has read to start again.
func (w *world) restart(downtime time.Duration) (read int64) {
	for _, n := range w.nodes {
		n.Stop()
		read -= n.BytesRead()
	}
	time.Sleep(downtime)
	w.start()
	for _, n := range w.nodes {
		read += n.BytesRead()
	}
	return read / int64(len(w.nodes))
}

// pass lets time pass without clients. Usually it skips that time on the brokers' clocks. State that follows the
// system clock needs the time itself. That is affordable only on a standalone node in a long run, or while the nodes
// are stopped.
func (w *world) pass(d time.Duration) {
	time.Sleep(5 * time.Second) // no request is in flight when its timeout is skipped
	switch {
	case !w.systemClock:
		w.calendar.skip(d)
	case len(w.nodes) == 1 && !testing.Short():
		time.Sleep(d)
	default:
		w.restart(d)
		time.Sleep(20 * time.Minute) // a new leader does not trust its clock to expire producers for 15 minutes
	}
	time.Sleep(rest)
}

// await repeats check, at growing intervals, until it succeeds or the patience is exhausted.
func await(check func() error) (err error) {
	for began := time.Now(); ; time.Sleep(100*time.Millisecond + time.Since(began)/2) {
		if err = check(); err == nil || time.Since(began) > patience {
			return err
		}
	}
}

// load is a number of visits, each of which sends some messages.
type load struct{ visits, messages, size int }

// run lets clients come and go.
func (w *world) run(l load) {
	for range l.visits {
		w.as(l, w.visit)
	}
}

// tidy lets users remove what they have asked the broker to keep.
func (w *world) tidy() { w.as(load{}, w.drain) }

// visit is the life of one client. As a testing.TB, it runs its cleanups when that client leaves.
type visit struct {
	*testing.T
	load
	w        *world
	node     *testcluster.Node
	number   int
	id       string // long, so that a node that keeps IDs is noticed soon
	cleanups []func()
}

// as runs a step of the habit, if it has that step, as a new client of the next node.
func (w *world) as(l load, step func(*visit)) {
	if step == nil {
		return
	}
	w.visits++
	v := &visit{T: w.t, load: l, w: w, node: w.nodes[w.visits%len(w.nodes)], number: w.visits,
		id: fmt.Sprintf("id%0150d", w.visits)}
	defer func() {
		for _, cleanup := range slices.Backward(v.cleanups) {
			cleanup()
		}
	}()
	step(v)
}

func (v *visit) Cleanup(f func()) { v.cleanups = append(v.cleanups, f) }

func (v *visit) check(err error) {
	if v.Helper(); err != nil {
		v.Fatalf("client %d: %v", v.number, err)
	}
}

func (v *visit) address(port string) string { return v.node.ClientIP() + ":" + port }
func (v *visit) body() string               { return strings.Repeat("x", v.size) }

// key returns a new ID for each message.
func (v *visit) key(message int) string { return fmt.Sprint(v.id, "-", message) }

// request calls the HTTP API.
func (v *visit) request(method, path string, body object) (response []byte) {
	v.Helper()
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body) // has only strings, numbers and booleans
	}
	response, err := v.node.Request(method, ":15672/api/"+path, string(text))
	if err != nil {
		v.Fatalf("client %d: %s %s: %v", v.number, method, path, err)
	}
	return response
}

func (v *visit) get(path string, into any) {
	v.Helper()
	v.check(json.Unmarshal(v.request("GET", path, nil), into))
}
