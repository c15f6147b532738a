package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/test/harness/kafkaload"
	"github.com/leveretmq/leveret/test/harness/streams"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

var (
	faultsFor   = flag.Duration("for", 0, "how long TestFaults runs; 0 runs each kind once")
	faultsKinds = flag.String("kinds", "", "comma-separated kinds to run, such as kill,reset+crash; empty runs all")
	faultsOmit  = flag.String("omit", "", "regular expression for the queues, streams and topics whose workloads do not run, such as large|delayed")
	faultsRate  = flag.Int("rate", 30, "messages per second of each workload; 0 is unlimited")
	faultsShare = flag.Float64("share", 0.15, "share of the workloads that run with each kind in virtual time")
	faultsNodes = flag.Int("nodes", 3, "number of nodes in TestFaults, from 3 to 5")
)

// shortKinds are the kinds that run with -short.
const shortKinds = "kill,one-way,stalled-disk,full-disk,resize+crash,reset"

// fault is one kind of step: a fault, or an operation that an administrator performs.
type fault struct {
	name  string
	do    func(f *faultRun) // removes its fault and restarts its nodes before it returns
	needs []string          // the workloads that do acts on

	connected bool // nodes stay connected to each other, so that no direct reply may be dropped
	crash     bool // a node is killed during one of the operation's commands
}

// faultRun is a cluster under load that faults are injected into. Only the test's goroutine may
// call its methods.
type faultRun struct {
	t       *testing.T
	nodes   []*node  // empty when another broker is tested
	urls    []string // by node
	apis    []string // addresses of the management APIs
	seed    uint64
	rate    int
	locator string // places the classic queues of probeNewQueues
	omits   func(workload string) bool
	probes  []probe
	loads   []*load
	streams []*streams.Load
	topics  []*kafkaload.Load
	clients sync.WaitGroup   // the loads' goroutines
	binary  map[*node]string // of nodes that do not run the current build
	heap    int64            // the largest heap of a node before the load began

	stepState
	steps          int
	requeueWindows [][2]time.Time             // outages in which the broker may have requeued deliveries
	times          map[string][]time.Duration // by kind: how long each step took, with recovery and checks
	pauses         map[string][]time.Duration // by kind: time until all highly available queues confirmed again
	probed         map[string]int             // by probe: how many messages it checked
}

// stepState is reset before each step.
type stepState struct {
	kind           string
	random         *rand.Rand // depends only on the seed and the step's number
	disconnects    bool       // nodes may lose their connections to each other
	crashDue       bool       // the next operation command is interrupted by a crash
	crashed        *node
	deletionOutput string               // output of the commands that may delete queues
	rewound        map[string]time.Time // by queue: messages confirmed after this time were discarded by a restore
	restored       *node                // the node that was restored from its backup
	restoredAll    bool
}

// TestFaults runs faults and operations in a seeded order under all workloads. After each step the
// cluster must recover completely: see step. docs/internals/testing.md lists the kinds and the flags.
//
// Virtual time costs CPU time for each client. Without -for, each kind therefore runs on a cluster of
// its own there, with a seeded sample of the workloads.
//
//tier:full
//tier:race ^kill$
func TestFaults(t *testing.T) {
	if *externalURLs != "" {
		runExternalFaults(t)
		return
	}
	if *faultsNodes < 3 || *faultsNodes > 5 {
		t.Fatalf("-nodes is %d, want 3, 4 or 5", *faultsNodes)
	}
	kinds := chosenKinds(t)
	if !testcluster.Virtual() || *faultsFor > 0 {
		testcluster.Run(t, func(t *testing.T) { runFaults(t, kinds, 1) })
		return
	}
	for _, k := range kinds {
		testcluster.RunCase(t, k.name, func(t *testing.T) { runFaults(t, []fault{k}, *faultsShare) })
	}
}

// runFaults runs the kinds on one cluster. Each workload that they do not need runs with the probability share.
func runFaults(t *testing.T, kinds []fault, share float64) {
	// With the shortest delay, automatic rebalancing runs between the steps and during the operations.
	plugins := "," + linkPlugins + "," + messagingPlugins + "\n"
	nodes := prepareCluster(t, *faultsNodes, strings.Replace(kafkaConfig, "\n", plugins, 1)+messagingConfig+
		"disk_free_limit.absolute = 10MB\nqueue_leader_rebalancing_delay = 2000\n",
		trial.StreamFlushVariable+"32768") // the load is too light to be sideloaded otherwise
	seeds := listenForKafka(nodes...)
	f := newFaultRun(t, nodes)
	for _, n := range nodes {
		n.UseSmallDisk()
	}
	if slices.ContainsFunc(kinds, func(k fault) bool { return strings.HasPrefix(k.name, "clock-") }) {
		nodes[0].UseAdjustableClock(true) // builds a binary, which would starve the nodes during a step
		nodes[0].UseAdjustableClock(false)
	}
	launchCluster(t, nodes)
	f.sampleWorkloads(kinds[0], share)
	f.retryCommand(nodes[0], "ctl", "set_policy", "single", `^load\.(classic.|ordered\.classic|expiring0|moved)$`,
		`{"ha-mode":"exactly","ha-params":1}`)
	f.begin(append(f.chosenWorkloads(), workload{queue: "load.default", replicas: 3, available: true}))
	f.beginRetained()
	f.beginStreams(f.chosenStreams())
	f.beginSendfile()
	f.beginKafka(seeds)
	order, end := rand.New(rand.NewPCG(f.seed, 0)), time.Now().Add(*faultsFor)
	for i := 0; i < len(kinds) && *faultsFor == 0 || time.Now().Before(end); i++ {
		if i%len(kinds) == 0 {
			order.Shuffle(len(kinds), func(i, k int) { kinds[i], kinds[k] = kinds[k], kinds[i] })
		}
		f.step(kinds[i%len(kinds)])
	}
}

// chosenKinds returns the kinds that the flags select.
func chosenKinds(t *testing.T) (chosen []fault) {
	all := slices.Concat(faults, operations)
	for _, o := range operations {
		all = append(all, fault{name: o.name + "+crash", do: o.do, needs: o.needs, crash: true})
	}
	names := *faultsKinds
	if names == "" && !testing.Short() {
		return all
	} else if names == "" {
		names = shortKinds
	}
	for name := range strings.SplitSeq(names, ",") {
		i := slices.IndexFunc(all, func(k fault) bool { return k.name == name })
		if i < 0 {
			var valid []string
			for _, k := range all {
				valid = append(valid, k.name)
			}
			t.Fatalf("unknown kind %q; valid kinds: %s", name, strings.Join(valid, ", "))
		}
		chosen = append(chosen, all[i])
	}
	return chosen
}

// sampleWorkloads sets omits from -omit and share.
func (f *faultRun) sampleWorkloads(k fault, share float64) {
	omit, err := regexp.Compile(cmp.Or(*faultsOmit, "^$"))
	if err != nil {
		f.t.Fatalf("-omit: %v", err)
	}
	f.omits = func(name string) bool {
		draw := rand.New(rand.NewPCG(f.seed, uint64(crc32.ChecksumIEEE([]byte(k.name+name))))).Float64()
		return omit.MatchString(name) || draw >= share && name != "load.quorum" && !slices.Contains(k.needs, name)
	}
}

// chosenWorkloads returns the workloads of all protocols and features that omits leaves.
func (f *faultRun) chosenWorkloads() []workload {
	all := slices.Concat(allWorkloads(), workWorkloads(), linkWorkloads(), amqp10Workloads(), mqttWorkloads(),
		[]workload{stompWorkload()})
	return slices.DeleteFunc(all, func(w workload) bool { return f.omits(w.queue) })
}

// newFaultRun prepares a run on nodes that have not started yet.
func newFaultRun(t *testing.T, nodes []*node) *faultRun {
	f := &faultRun{t: t, nodes: nodes, seed: testcluster.Seed(), rate: *faultsRate, locator: "random",
		omits:  func(string) bool { return false },
		probes: []probe{probeExclusive, probeReplies, probeNewQueues}, binary: map[*node]string{},
		times: map[string][]time.Duration{}, pauses: map[string][]time.Duration{}, probed: map[string]int{}}
	f.random = rand.New(rand.NewPCG(f.seed, 0))
	for _, n := range nodes {
		f.urls, f.apis = append(f.urls, n.URL()), append(f.apis, n.API())
	}
	if !testcluster.Virtual() { // otherwise the harness has logged it
		t.Log("seed", f.seed)
	}
	return f
}

// begin declares the workloads through all nodes in turn and starts their clients, which run until the test ends.
func (f *faultRun) begin(workloads []workload) {
	if len(f.nodes) > 0 {
		f.await("all nodes vote", f.checkNodes)
		f.retryCommand(f.nodes[0], "ctl", "set_policy", "mirrored", mirroredPattern, `{"ha-mode":"all"}`)
		for _, n := range f.nodes {
			f.heap = max(f.heap, f.heapOf(n))
		}
	}
	ctx, stop := context.WithCancel(context.Background())
	f.t.Cleanup(func() {
		stop()
		f.clients.Wait()
		f.report()
		for _, l := range f.loads {
			testcluster.Keep(f.t, url.PathEscape(l.queue)+".history", l.history)
		}
	})
	for i, w := range workloads {
		if w.policy != nil {
			definition, _ := json.Marshal(w.policy)
			f.retryCommand(f.nodes[0], "ctl", "set_policy", w.queue, "^"+regexp.QuoteMeta(w.queue)+"$", string(definition))
		}
		if w.mqtt != nil {
			f.subscribeMQTT(w.mqtt)
		}
		f.await("declare "+w.queue, func() error { return f.use(ctx, i%len(f.urls), w.declare) })
		if w.link != noLink {
			f.startLink(&workloads[i])
		}
	}
	if len(f.nodes) > 0 {
		awaitSameDefinitions(f.t, f.nodes)
	}
	for _, w := range workloads {
		f.loads = append(f.loads, newLoad(ctx, f, w))
	}
	f.awaitRecovery()
}

// step runs one fault or operation, and then requires that the cluster recovers: all nodes and
// replicas agree on their members, every queue is usable through every node, every confirmed
// message is delivered, and memory is released. The first violation ends the test, so that the last
// lines of the logs show its cause.
func (f *faultRun) step(k fault) {
	f.steps++
	f.stepState = stepState{kind: k.name, random: rand.New(rand.NewPCG(f.seed, uint64(f.steps))),
		disconnects: !k.connected, crashDue: k.crash, rewound: map[string]time.Time{}}
	began := time.Now()
	f.t.Logf("%s step %d: %s", began.Format(timeFormat), f.steps, k.name)
	ctx, disconnect := context.WithCancel(f.t.Context())
	defer disconnect()
	running, stopProbes := context.WithCancel(ctx)
	defer stopProbes()
	var checks []func() error
	for _, p := range f.probes {
		checks = append(checks, p(ctx, running, f))
	}
	for _, l := range f.loads { // an empty queue has nothing to lose
		l.backlog.Store(f.random.IntN(3) > 0)
		l.clockFault.Store(strings.HasPrefix(k.name, "clock-"))
	}
	time.Sleep(500 * time.Millisecond)

	injected := time.Now()
	k.do(f)
	if time.Since(injected) > 8*time.Second { // inter-node connections may have timed out
		f.allowRequeueSince(injected)
	}
	f.awaitRecovery()
	stopProbes()
	f.verify()
	defer time.AfterFunc(3*time.Minute, disconnect).Stop() // interrupts a probe whose confirm never comes
	for _, check := range checks {
		if err := check(); err != nil {
			f.t.Error(err)
		}
	}
	if ctx.Err() != nil {
		f.t.Error("a publish or declare of a probe was never answered")
	}
	for _, n := range f.nodes {
		f.checkRaftLogs(n)
	}
	if f.t.Failed() {
		f.t.FailNow()
	}
	f.times[k.name] = append(f.times[k.name], time.Since(began))
}

// note prints a detail of the schedule.
func (f *faultRun) note(format string, arguments ...any) {
	f.t.Helper()
	f.t.Logf("%s   %s", time.Now().Format(timeFormat), fmt.Sprintf(format, arguments...))
}

// lossOf reports whether this step was allowed to discard messages of a queue, and from which time on. Only a
// restore, or a command whose output names the queue, is allowed to.
func (f *faultRun) lossOf(queue string) (since time.Time, allowed bool) {
	if regexp.MustCompile(`\b` + regexp.QuoteMeta(queue) + `\b`).MatchString(f.deletionOutput) {
		return time.Time{}, true
	}
	since, allowed = f.rewound[queue]
	return since, allowed
}

// allowRequeueSince records that the broker may have requeued unacknowledged messages since a time.
func (f *faultRun) allowRequeueSince(since time.Time) {
	f.requeueWindows = append(f.requeueWindows, [2]time.Time{since, time.Now().Add(5 * time.Second)})
}

// isRequeueAllowed reports whether the broker may have requeued unacknowledged messages between two
// times.
func (f *faultRun) isRequeueAllowed(from, to time.Time) bool {
	return slices.ContainsFunc(f.requeueWindows, func(s [2]time.Time) bool {
		return from.Before(s[1]) && to.After(s[0])
	})
}

// report prints the summary by kind and by workload.
func (f *faultRun) report() {
	lines := []string{fmt.Sprintf("summary of seed %d, %d steps", f.seed, f.steps)}
	spread := func(all []time.Duration) string {
		slices.Sort(all)
		return fmt.Sprintf("median %4.1f s, max %4.1f s", all[len(all)/2].Seconds(), all[len(all)-1].Seconds())
	}
	for _, kind := range slices.Sorted(maps.Keys(f.times)) {
		line := fmt.Sprintf("%-22s %4d passed; step: %s", kind, len(f.times[kind]), spread(f.times[kind]))
		if pauses := f.pauses[kind]; len(pauses) > 0 {
			line += "; next confirm: " + spread(pauses)
		}
		lines = append(lines, line)
	}
	for _, l := range f.loads {
		lines = append(lines, l.summary())
	}
	for _, l := range f.streams {
		lines = append(lines, l.Summary())
	}
	for _, l := range f.topics {
		lines = append(lines, l.Summary())
	}
	for _, name := range slices.Sorted(maps.Keys(f.probed)) {
		lines = append(lines, fmt.Sprintf("%-16s %8d checked", name, f.probed[name]))
	}
	f.t.Log(strings.Join(lines, "\n"))
}
