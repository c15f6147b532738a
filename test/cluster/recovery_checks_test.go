package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// await polls check until it succeeds, and ends the test with the last error after a minute.
func (f *faultRun) await(what string, check func() error) {
	f.t.Helper()
	var last error
	for began := time.Now(); ; time.Sleep(min(200*time.Millisecond+time.Since(began)/5, time.Second)) {
		err := check()
		if waited := time.Since(began); err == nil {
			if waited > 5*time.Second && last != nil {
				f.note("waited %.0f s until %s; the last error was: %v", waited.Seconds(), what, last)
			}
			return
		} else if last = err; waited > client.Timeout {
			f.t.Fatalf("%s timed out waiting until %s: %v", time.Now().Format(timeFormat), what, err)
		}
	}
}

// use calls work with a channel on a new connection to a node. It drops the connection after 30 s.
func (f *faultRun) use(ctx context.Context, node int, work func(ch *amqp.Channel) error) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	err := fmt.Errorf("n%d accepts no AMQP connection", node)
	withChannel(ctx, f.urls[node], func(ch *amqp.Channel) { err = work(ch) })
	return err
}

// channel returns a channel in confirm mode on a healthy node. Its connection lasts until ctx ends.
func (f *faultRun) channel(ctx context.Context, node int) (ch *amqp.Channel) {
	f.t.Helper()
	f.await(fmt.Sprintf("n%d accepts a connection", node), func() (err error) {
		ch, err = confirmChannel(ctx, f.urls[node])
		return err
	})
	return ch
}

// awaitQueue waits until a node knows a queue. A declare does not wait for a slow node.
func (f *faultRun) awaitQueue(queue string, node int) {
	f.t.Helper()
	f.await(fmt.Sprintf("n%d knows queue %s", node, queue), func() error {
		_, err := f.placement(f.nodes[node], queue)
		return err
	})
}

// fetch returns the body of a GET request.
func (f *faultRun) fetch(address, path string) ([]byte, error) {
	c := testkit.HTTPClient(15 * time.Second)
	response, err := c.Get("http://guest:guest@" + address + path)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET %s: %s: %s", path, response.Status, body)
	}
	return body, err
}

// query decodes a response of a node's management API.
func (f *faultRun) query(n *node, path string, into any) error {
	body, err := f.fetch(n.API(), "/api/"+path)
	if err != nil {
		return fmt.Errorf("%s: %w", f.nameOf(n), err)
	}
	return json.Unmarshal(body, into)
}

// nameOf returns the name of a node in the cluster.
func (f *faultRun) nameOf(n *node) string {
	return n.name(slices.Index(f.nodes, n))
}

// awaitRecovery waits until the cluster is healthy and every queue confirms messages through every
// node.
func (f *faultRun) awaitRecovery() {
	if len(f.nodes) > 0 {
		f.await("all nodes run and vote", f.checkNodes)
		if f.restored != nil || f.restoredAll {
			f.retryCommand(f.nodes[0], "ctl", "resume_links")
		}
		f.redeclareDeleted()
		for _, l := range f.loads {
			f.await("the replicas of "+l.queue+" agree", func() error { return f.checkReplicas(l.queue, l.replicas) })
		}
		if len(f.binary) == 0 { // the oldest release has no state queues
			f.await("the state queues are replicated", f.checkStateQueues)
		}
	}
	for _, l := range f.loads {
		l.backlog.Store(false)
	}
	f.awaitConfirms(func(l *load) bool { return !l.large })
	f.awaitLinks()
	f.awaitSessions()
	f.awaitStreams()
	f.awaitTopics()
}

// redeclareDeleted declares again the queues whose deletion a command announced, and excuses the
// messages that this step was allowed to discard. A queue that disappears unannounced stays
// missing, which fails the step.
func (f *faultRun) redeclareDeleted() {
	for _, l := range f.loads {
		for _, queue := range l.queues() {
			since, allowed := f.lossOf(queue)
			if !allowed {
				continue
			}
			f.await("declare "+queue, func() error { return f.use(f.t.Context(), f.steps%len(f.urls), l.declare) })
			for i := range f.nodes {
				f.awaitQueue(queue, i)
			}
			l.excuse(since)
		}
	}
}

// awaitConfirms waits until each chosen load gets a confirm for a new message through every node except the given ones.
func (f *faultRun) awaitConfirms(chosen func(l *load) bool, except ...int) {
	before := map[*load]int{}
	for _, l := range f.loads {
		before[l], _ = l.progress()
	}
	f.await("queues confirm messages", func() (err error) {
		for _, l := range f.loads {
			_, confirms := l.progress()
			for i, count := range confirms {
				if chosen(l) && count <= before[l] && !slices.Contains(except, i) {
					err = errors.Join(err, fmt.Errorf("%s confirms nothing through n%d", l.queue, i))
				}
			}
		}
		return err
	})
}

// awaitAvailable waits until the highly available queues confirm messages through all nodes that
// the fault does not affect.
func (f *faultRun) awaitAvailable(affected ...*node) {
	var indexes []int
	for _, n := range affected {
		indexes = append(indexes, slices.Index(f.nodes, n))
	}
	f.awaitAvailableExcept(indexes)
}

// awaitAvailableExcept is like awaitAvailable, but takes the indexes of the affected nodes.
func (f *faultRun) awaitAvailableExcept(affected []int) {
	began := time.Now()
	for _, l := range f.loads {
		if l.available && f.rate == 0 { // an unlimited publisher soon reaches the limit of the backlog
			l.backlog.Store(false)
		}
	}
	f.awaitConfirms(func(l *load) bool { return l.available && !l.paused.Load() }, affected...)
	for _, l := range f.streams {
		l.AwaitProgress(affected...)
	}
	f.pauses[f.kind] = append(f.pauses[f.kind], time.Since(began))
	for _, l := range f.topics {
		l.AwaitProgress()
	}
}

// verify pauses the publishers and checks that every confirmed message is delivered.
func (f *faultRun) verify() {
	for _, l := range f.loads {
		l.paused.Store(true)
		defer l.paused.Store(false)
	}
	for _, l := range f.loads {
		began := time.Now()
		if err := l.verify(f.apis[f.steps%len(f.apis)]); err != nil {
			f.t.Error(err)
		} else if waited := time.Since(began); waited > 5*time.Second {
			f.note("waited %.0f s for the messages of %s", waited.Seconds(), l.queue)
		}
		l.checkAcknowledgements(f.isRequeueAllowed)
	}
	for _, l := range f.streams {
		l.Verify()
	}
	for _, l := range f.topics {
		l.Verify()
	}
	for _, n := range f.nodes { // the queues stay drained only while their publishers pause
		f.await("memory is released", func() error { return f.checkMemory(n) })
	}
}

// checkNodes requires that every node sees all nodes running and voting, and no other nodes.
func (f *faultRun) checkNodes() error {
	for _, n := range f.nodes {
		if !n.Alive() {
			f.t.Fatalf("%s exited although nothing stopped it", f.nameOf(n))
		}
		var seen []struct {
			Name       string `json:"name"`
			Running    bool   `json:"running"`
			Membership string `json:"raft_membership"`
		}
		if err := f.query(n, "nodes?columns=name,running,raft_membership", &seen); err != nil {
			return err
		}
		for _, s := range seen {
			if len(seen) != len(f.nodes) || !s.Running || s.Membership != "voter" {
				return fmt.Errorf("%s sees the nodes %+v", f.nameOf(n), seen)
			}
		}
	}
	return nil
}

// queuePlacement is what the management API reports about the nodes of a queue.
type queuePlacement struct {
	Type    string   `json:"type"`
	State   string   `json:"state"`
	Node    string   `json:"node"`
	Members []string `json:"members"`
	Mirrors []string `json:"slave_nodes"`
	InSync  []string `json:"synchronised_slave_nodes"`
}

// replicaNames returns the sorted names of the nodes that store the queue.
func (p queuePlacement) replicaNames() []string {
	if p.Type != "classic" {
		return slices.Sorted(slices.Values(p.Members))
	}
	return slices.Sorted(slices.Values(append([]string{p.Node}, p.Mirrors...)))
}

func (f *faultRun) placement(n *node, queue string) (p queuePlacement, err error) {
	err = f.query(n, "queues/%2F/"+url.PathEscape(queue), &p)
	return p, err
}

// replicaNodes returns the nodes that store a queue, once its replicas agree.
func (f *faultRun) replicaNodes(queue string) (nodes []*node) {
	f.t.Helper()
	var p queuePlacement
	f.await("the replicas of "+queue+" agree", func() (err error) {
		if err = f.checkReplicas(queue, 1); err == nil {
			p, err = f.placement(f.nodes[0], queue)
		}
		return err
	})
	return slices.DeleteFunc(slices.Clone(f.nodes), func(n *node) bool {
		return !slices.Contains(p.replicaNames(), f.nameOf(n))
	})
}

// isOnlyOn reports whether a queue has its only copy on a node.
func (f *faultRun) isOnlyOn(n *node, queue string) bool {
	var p queuePlacement
	f.await("queue "+queue+" is up", func() (err error) {
		if p, err = f.placement(n, queue); err == nil && (p.State == "down" || p.State == "minority") {
			err = errors.New("it is down")
		}
		return err
	})
	return slices.Equal(p.replicaNames(), []string{f.nameOf(n)})
}

// checkReplicas requires that all nodes report the same replicas for a queue, at least the given number, and that
// the leader's Raft configuration has exactly these replicas as voters.
func (f *faultRun) checkReplicas(queue string, minimum int) error {
	var first []string
	for _, n := range f.nodes {
		holders, err := f.checkReplicasAt(n, queue)
		if err != nil {
			return err
		}
		if first == nil {
			first = holders
		}
		if len(holders) < minimum || !slices.Equal(holders, first) {
			return fmt.Errorf("%s reports %v and %s reports %v; want at least %d", f.nameOf(f.nodes[0]), first, f.nameOf(n), holders, minimum)
		}
	}
	return nil
}

// checkReplicasAt returns the replicas of a queue as one node reports them, if all are in sync and vote.
func (f *faultRun) checkReplicasAt(n *node, queue string) ([]string, error) {
	p, err := f.placement(n, queue)
	if err != nil {
		return nil, err
	}
	if p.State == "down" || p.State == "minority" || len(p.InSync) != len(p.Mirrors) {
		return nil, fmt.Errorf("%s reports %+v", f.nameOf(n), p)
	}
	if p.Type == "stream" {
		return p.replicaNames(), n.checkStreamReplicas(queue, p.Members)
	}
	if p.Type != "quorum" {
		return p.replicaNames(), nil
	}
	var replicas []struct {
		Name       string `json:"Node Name"`
		State      string `json:"Raft State"`
		Membership string `json:"Membership"`
	}
	if err := f.query(n, "queues/quorum/%2F/"+url.PathEscape(queue)+"/status", &replicas); err != nil {
		return nil, err
	}
	for _, r := range replicas {
		if len(replicas) != len(p.Members) || !slices.Contains(p.Members, r.Name) ||
			r.Membership != "voter" || r.State == "noproc" {
			return nil, fmt.Errorf("%s reports the members %v, and the leader has %+v", f.nameOf(n), p.Members, replicas)
		}
	}
	return p.replicaNames(), nil
}

// stateQueue is a hidden quorum queue that holds the state of an exchange, such as its delayed messages.
type stateQueue struct {
	Name    string   `json:"name"`
	Leader  string   `json:"leader"`
	Members []string `json:"members"`
	Online  []string `json:"online"`
}

// checkStateQueues requires that all nodes report a leader and at least three online replicas for each state queue.
func (f *faultRun) checkStateQueues() error {
	for _, n := range f.nodes {
		var queues []stateQueue
		if err := f.query(n, "leveret/state-queues", &queues); err != nil {
			return err
		}
		for _, q := range queues {
			if q.Leader == "" || len(q.Members) < 3 || len(q.Online) != len(q.Members) {
				return fmt.Errorf("%s reports %+v", f.nameOf(n), q)
			}
		}
	}
	return nil
}

// checkRaftLogs requires that no replica has lost entries that it had acknowledged. The cluster replaces such a
// replica, which hides the fault until a majority has it at the same time.
func (f *faultRun) checkRaftLogs(n *node) {
	if strings.Contains(n.Output(), "is out of range [lastIndex") {
		f.t.Errorf("a replica on %s has lost Raft entries that it had acknowledged", f.nameOf(n))
	}
}

// heapAllowance is how much a node's heap may exceed its size before the load: 64 MiB of cached Raft entries, and
// the buffers of connections and of large messages in transit.
const heapAllowance = 128 << 20

var heapMetric = regexp.MustCompile(`(?m)^go_memstats_heap_alloc_bytes (\S+)$`)

// heapOf returns the size of a node's heap in bytes.
func (f *faultRun) heapOf(n *node) int64 {
	f.t.Helper()
	var size float64
	f.await("the metrics report the heap", func() error {
		body, err := f.fetch(strings.Replace(n.API(), ":15672", ":15692", 1), "/metrics")
		if found := heapMetric.FindSubmatch(body); found != nil {
			size, err = strconv.ParseFloat(string(found[1]), 64)
		} else if err == nil {
			err = errors.New("the metric is missing")
		}
		return err
	})
	return int64(size)
}

// checkMemory requires that a node with drained queues has released its memory.
func (f *faultRun) checkMemory(n *node) error {
	size, owners := f.heapOf(n), 1
	if testcluster.Virtual() { // all nodes and the clients share one heap
		owners += len(f.nodes)
	}
	if size <= f.heap+int64(owners)*heapAllowance {
		f.note("%s has a heap of %d MiB", f.nameOf(n), size>>20) // shows a slow leak in a long run
		return nil
	}
	_, err := f.execute(n, "ctl", "force_gc")
	return errors.Join(err, fmt.Errorf("%s has a heap of %d MiB; it had %d MiB before the load", f.nameOf(n), size>>20, f.heap>>20))
}
