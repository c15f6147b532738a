package combination

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const (
	storeName = "cold"
	// patience is how long a healthy broker may take to recover. Links back off for up to a minute at a time.
	patience = 10 * time.Minute
	// backendDelay lets a client log in and subscribe within slack.
	backendDelay = slack / 10

	listeners = `mqtt.listeners.tcp.default = 0.0.0.0:1883
stomp.listeners.tcp.default = 0.0.0.0:61613
stream.listeners.tcp.default = 0.0.0.0:5552
kafka.listeners.tcp.default = 0.0.0.0:9092
kafka.allow_anonymous = true
queue_leader_rebalancing = false
`
)

type node struct {
	*testcluster.Node
	name   string
	config string // without the zone
	user   string // as whom clients log in; also the password
}

// run carries out a plan. Clients use only its ledger and its nodes' addresses.
type run struct {
	*ledger
	t     *testing.T
	nodes []*node
	store *testcluster.ObjectStore
	heap  int // before the first message

	link        func(*node) error // defines the link, if there is one
	paused      *kgo.Client       // the next connection of the publisher, or nil; see pauseProducer
	stopWorkers func()            // nil while no workers run

	// The state of the current round.
	round  *round
	leader int      // of the work queue, when the round began
	heal   func()   // ends the fault
	undo   []func() // run after heal
}

// aborted is the panic that ends a run early. Unlike t.Fatal, it lets a reduction try further runs quietly.
type aborted struct{}

func (r *run) abort(kind, format string, a ...any) {
	r.violate(kind, format, a...)
	panic(aborted{})
}

// execute runs the plan of a ledger, which then has the violations.
func execute(t *testing.T, l *ledger) {
	r := &run{ledger: l, t: t}
	defer func() {
		if p := recover(); p != nil && p != (aborted{}) {
			panic(p)
		}
		if r.setWorking(false); r.paused != nil {
			r.paused.Close()
		}
	}()
	r.startNodes()
	r.perform(r.prepare)
	r.setPolicies()
	r.declareWorkQueue()
	r.heap = liveHeap()
	for i := range r.rounds {
		r.note("round %d", i)
		r.play(&r.rounds[i])
	}
	r.setWorking(false)
	r.audit()
	r.perform(r.repair)
	r.catchUp()
	r.judge()
	r.auditRemovals()
	r.perform(r.verify)
}

func (r *run) perform(steps []step) {
	for _, s := range steps {
		s(r)
	}
}

func (r *run) node(number int) *node { return r.nodes[number%len(r.nodes)] }

func (r *run) startNodes() {
	count, config := 1, listeners+r.config
	if r.has("cluster") {
		count = 3
	}
	if r.has("zones") {
		count = len(firstZones)
	}
	if r.has("store") {
		r.store = testcluster.StartObjectStore(r.t)
		config += r.store.Config(storeName)
	}
	if r.has("slow-backend") {
		config += testcluster.StartAuthService(r.t, func(url.Values) string {
			time.Sleep(backendDelay)
			return "allow"
		})
	}
	plugins := []string{"rabbitmq_management"}
	if !r.has("stored-plugins") {
		plugins = append(plugins, r.plugins...)
	}
	config += "enabled_plugins = " + strings.Join(plugins, ",") + "\n"
	var environ []string
	if r.has("stream") && r.seed%2 == 1 || r.has("reads-files") { // the load is too light to be sideloaded otherwise
		environ = []string{trial.StreamFlushVariable + "512"}
	}
	first := testcluster.Reserve(r.t, count)
	for i := range count {
		n := &node{Node: testcluster.NewNode(r.t, first+i, environ...), user: "guest",
			name: fmt.Sprintf("n%d@%s", i, testcluster.NodeIP(first+i))}
		identity := "node_name = " + n.name + "\n"
		if count > 1 {
			identity = testcluster.ClusterConfig(first, i, count, "secret")
		}
		n.config = identity + config + "kafka.advertised_host = " + n.ClientIP() + "\n"
		if n.Configure(n.config); r.has("zones") {
			n.setZone(firstZones[i])
		}
		n.UseAdjustableClock(r.has("clock-ahead"))
		r.nodes = append(r.nodes, n)
	}
	start(r.nodes...)
	if count > 1 {
		r.awaitText("nodes", `"voter"`, 3)
	}
	for _, n := range r.nodes {
		r.storePlugins(n, "--online")
	}
}

// storePlugins enables the plugins that the configuration omits.
func (r *run) storePlugins(n *node, mode string) {
	if !r.has("stored-plugins") || len(r.plugins) == 0 {
		return
	}
	if err := r.cli(n, "plugins", append([]string{"enable", mode}, r.plugins...)...); err != nil {
		r.abort("setup", "%v", err)
	}
}

func (r *run) urls() (all []string) {
	for _, n := range r.nodes {
		all = append(all, n.URL())
	}
	return all
}

func start(nodes ...*node) {
	for _, n := range nodes {
		n.Launch()
	}
	for _, n := range nodes {
		n.Await()
	}
}

func (r *run) play(round *round) {
	r.round, r.heal, r.undo = round, func() {}, nil
	if len(r.nodes) > 1 {
		q, _ := r.queueInfo(r.queue) // without a leader, any node will do
		r.leader = max(0, slices.IndexFunc(r.nodes, func(n *node) bool { return n.name == q.Node }))
	}
	r.setWorking(round.working)
	defer r.startRelay()()
	begin, judge, stop := r.startBystanders(round.bystanders)
	defer stop()
	finish := func() {}
	if !round.deferred {
		finish = r.startBurst(round)
	}
	defer finish()
	begin()
	time.Sleep(round.lead)
	if round.fault != nil {
		round.fault(r)
	}
	r.perform(round.commands)
	time.Sleep(round.pause)
	r.heal()
	for _, undo := range slices.Backward(r.undo) {
		undo()
	}
	finish()
	judge()
	stop()
	r.perform(round.after)
}

// startBystanders joins the bystanders of a round into one.
func (r *run) startBystanders(all []bystander) (begin, judge, stop func()) {
	var begins, judges, stops []func()
	for _, connect := range all {
		begin, judge, stop := connect(r)
		begins, judges, stops = append(begins, begin), append(judges, judge), append(stops, stop)
	}
	if len(all) > 0 {
		time.Sleep(slack)
		judges = slices.Insert(judges, 0, func() { time.Sleep(reconciliation) })
	}
	return inTurn(begins), inTurn(judges), inTurn(stops)
}

func inTurn(calls []func()) func() {
	return func() {
		for _, call := range calls {
			call()
		}
	}
}

func (r *run) undoLater(undo func()) { r.undo = append(r.undo, undo) }

// startBurst returns when the first message of a round is on its way. finish gives the publisher a little more
// time, and ends it.
func (r *run) startBurst(round *round) (finish func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	connecting, connected := context.WithTimeout(ctx, time.Second)
	b := &burst{run: r, unsent: round.messages, gap: round.gap, began: r.now(), connected: connected}
	var running sync.WaitGroup
	running.Go(func() {
		for attempt := 0; attempt < 6 && len(b.unsent) > 0 && ctx.Err() == nil; attempt++ {
			connection, drop := context.WithCancel(ctx)
			n := r.node(round.node + attempt)
			r.note("the publisher on %s ends: %v", n.name, r.publish(connection, b, n))
			drop()
		}
	})
	<-connecting.Done()
	return func() {
		defer time.AfterFunc(5*time.Second, cancel).Stop()
		running.Wait()
		cancel()
	}
}

func (r *run) setWorking(on bool) {
	switch {
	case on && r.stopWorkers == nil:
		r.stopWorkers = inTurn([]func(){r.startWorkers(r.workers, func(ctx context.Context, w *worker, n *node) error {
			return r.consume(ctx, w, r.forWorker(n))
		}), r.startEvents()})
		time.Sleep(2 * slack)
	case !on && r.stopWorkers != nil:
		r.stopWorkers()
		r.stopWorkers = nil
	}
}

func (r *run) startRelay() (stop func()) {
	if !r.has("tx-relay") {
		return func() {}
	}
	return r.startWorkers(1, relayInTransactions)
}

// startWorkers runs consumers that move on to the next node whenever they fail.
func (r *run) startWorkers(count int, consume consumer) (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	quit := make(chan struct{})
	var running sync.WaitGroup
	for i := range count {
		first := r.round.node + 1 + i
		running.Go(func() {
			for number := first; ; number++ {
				w := &worker{run: r, quit: quit}
				w.work(ctx, consume, r.node(number))
				if !w.wait(700 * time.Millisecond) {
					return
				}
			}
		})
	}
	return func() {
		close(quit)
		defer time.AfterFunc(slack, cancel).Stop()
		running.Wait()
		cancel()
	}
}

// await repeats check until it succeeds. Otherwise it ends the run with a violation of the given kind.
func (r *run) await(kind string, check func() error) {
	deadline := r.now() + patience
	for delay := 100 * time.Millisecond; ; delay = min(delay*3/2, 10*time.Second) {
		err := check()
		if err == nil {
			return
		}
		if r.now() > deadline {
			r.abort(kind, "after %v: %v", patience, err)
		}
		time.Sleep(delay)
	}
}

// awaitText waits until a response of the API contains a text count times.
func (r *run) awaitText(path, text string, count int) {
	r.await("setup", func() error {
		var body json.RawMessage
		if err := r.get(path, &body); err != nil || strings.Count(string(body), text) >= count {
			return err
		}
		return fmt.Errorf("%s lacks %s: %s", path, text, body)
	})
}

func (r *run) get(path string, into any) error { return r.nodes[0].get(path, into) }

func (n *node) get(path string, into any) error {
	body, err := n.Request("GET", ":15672/api/"+path, "")
	if err != nil {
		return fmt.Errorf("GET %s: %w", path, err)
	}
	return json.Unmarshal(body, into)
}

// request changes something through the API.
func (r *run) request(n *node, method, path string, body object) error {
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body) // plans have only strings, numbers and booleans
	}
	response, err := n.Request(method, ":15672/api/"+path, string(text))
	r.note("%s: %s %s %s: %s, error %v", n.name, method, path, text, response, err)
	return err
}

// define repeats a request until it succeeds.
func (r *run) define(method, path string, body object) {
	r.await("setup", func() error { return r.request(r.nodes[0], method, path, body) })
}

func (r *run) cli(n *node, tool string, arguments ...string) error {
	output, err := n.CLI(append([]string{tool, "--data-dir", n.Dir()}, arguments...)...)
	r.note("%s: %s %v: %q, error %v", n.name, tool, arguments, output, err)
	if err != nil {
		return fmt.Errorf("%s %v: %w: %s", tool, arguments, err, output)
	}
	return nil
}
