package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/leveretmq/leveret/test/harness"
)

// operations are the procedures of an administrator, run with the CLI tools. Each also runs as NAME+crash, in
// which a node is killed during a command. Like an administrator, the test then repeats the command.
var operations = []fault{ // read-only
	{name: "resize", needs: []string{resizedQueue}, connected: true, do: (*faultRun).resize},
	{name: "move", needs: []string{singleQueue}, do: (*faultRun).move},
	{name: "move-queue", needs: []string{movedQueue, singleQueue}, connected: true, do: (*faultRun).moveQueue},
	{name: "stream-replicas", needs: []string{"events.long", "events.short"}, do: (*faultRun).moveStreamReplica},
	{name: "shrink", do: (*faultRun).shrinkAndGrow},
	{name: "rebalance", connected: true, do: func(f *faultRun) { f.retryOperation(f.randomNode(), "queues", "rebalance", "all") }},
	{name: "drain", do: (*faultRun).drainAndRevive},
	{name: "policy", needs: []string{policyQueue}, connected: true, do: (*faultRun).changePolicy},
	{name: "redeclare", needs: []string{redeclaredQueue}, connected: true, do: func(f *faultRun) {
		f.retryOperation(f.randomNode(), "ctl", "delete_queue", redeclaredQueue)
		f.deletionOutput += redeclaredQueue + "\n"
	}},
	{name: "reset", do: (*faultRun).resetAndRejoin},
	{name: "forget", do: (*faultRun).forgetAndRejoin},
	{name: "replace-disk", do: (*faultRun).replaceDisk},
	{name: "restore", do: (*faultRun).restoreOne},
	{name: "restore-all", do: (*faultRun).restoreAll},
}

// execute runs a command once.
func (f *faultRun) execute(n *node, words ...string) (string, error) {
	return f.executeDuring(func() {}, n, words)
}

// executeDuring runs a command, and calls meanwhile as soon as the command has started.
func (f *faultRun) executeDuring(meanwhile func(), n *node, words []string) (string, error) {
	wait := n.StartCLI(harness.Program{Binary: f.binary[n],
		Arguments: slices.Concat(words[:1], []string{"--data-dir", n.Dir()}, words[1:])})
	meanwhile()
	out, err := wait()
	if err != nil {
		err = fmt.Errorf("%s on %s: %w: %s", strings.Join(words, " "), f.nameOf(n), err, strings.TrimSpace(out))
	}
	return out, err
}

// retryCommand repeats a command until it succeeds.
func (f *faultRun) retryCommand(n *node, words ...string) {
	f.t.Helper()
	f.note("%s: %s", f.nameOf(n), strings.Join(words, " "))
	f.await("the command succeeds", func() error {
		_, err := f.execute(n, words...)
		return err
	})
}

// retryOperation is like retryCommand, but the step's crash may interrupt the command.
func (f *faultRun) retryOperation(n *node, words ...string) {
	f.t.Helper()
	f.await("the command succeeds", func() error { return f.attempt(n, words...) })
}

// alreadyDone lists, by command, the error texts that show that an interrupted attempt took effect.
var alreadyDone = map[string][]string{ // read-only
	"add_member":          {"already_member", "already a member"},
	"delete_member":       {"not_member", "not a member"},
	"delete_queue":        {"not found", "No such queue"},
	"clear_policy":        {"does not exist", "not found"},
	"forget_cluster_node": {"not_a_cluster_node", "not in the cluster", "not a member"},
}

// deletionWarning matches the list of queues that a command deletes. The list of queues that merely may lose
// messages excuses nothing, because every crashed node returns with its data.
var deletionWarning = regexp.MustCompile(`deletes these queues.*\n(?:  queue .*\n)+`)

// attempt runs a command once, with the step's crash if that is still due. It collects the output of commands
// that delete queues, even if they fail.
func (f *faultRun) attempt(n *node, words ...string) error {
	f.t.Helper()
	f.note("%s: %s", f.nameOf(n), strings.Join(words, " "))
	meanwhile := func() {}
	if f.crashDue {
		meanwhile = f.prepareCrash()
	}
	out, err := f.executeDuring(meanwhile, n, words)
	if words[1] == "reset" || words[1] == "forget_cluster_node" {
		deleted := strings.Join(deletionWarning.FindAllString(out, -1), "")
		f.note("announced deletions: %s", strings.Join(strings.Fields(deleted), " "))
		f.deletionOutput += deleted
	}
	if err == nil || f.crashed != nil &&
		slices.ContainsFunc(alreadyDone[words[1]], func(s string) bool { return strings.Contains(out, s) }) {
		return nil
	}
	summary, _, _ := strings.Cut(err.Error(), "\n\nDIAGNOSTICS")
	f.note("%s", summary)
	time.Sleep(time.Second)
	return err
}

// prepareCrash picks a running node, and returns the function that kills and relaunches it after a random delay.
// Half of the crashes happen on a slow disk, which makes it likely that the node dies between two writes.
func (f *faultRun) prepareCrash() (crash func()) {
	f.t.Helper()
	victim := f.pick(slices.DeleteFunc(slices.Clone(f.nodes), func(n *node) bool { return !n.Alive() }))
	f.crashDue, f.crashed = false, victim
	delay, restore := time.Duration(10+f.random.IntN(100))*time.Millisecond, func() {}
	if f.random.IntN(2) == 0 {
		delay, restore = 10*delay, f.delaySyncs(victim, 150*time.Millisecond)
	}
	return func() {
		time.Sleep(delay)
		f.note("kill %s %v after the command began", f.nameOf(victim), delay)
		victim.Signal(syscall.SIGKILL)
		restore()
		victim.AwaitEnd()
		victim.Launch()
	}
}

// postponeCrash skips a due crash with a probability of one half, and reports whether it did. The
// caller then applies the crash to a later command of the operation.
func (f *faultRun) postponeCrash() bool {
	later := f.crashDue && f.random.IntN(2) == 0
	f.crashDue = f.crashDue && !later
	return later
}

// awaitReplicaNodes waits until a queue is stored on exactly the given nodes. It asks the first of them.
func (f *faultRun) awaitReplicaNodes(queue string, want ...*node) {
	f.t.Helper()
	var names []string
	for _, n := range want {
		names = append(names, f.nameOf(n))
	}
	slices.Sort(names)
	f.await(fmt.Sprintf("%s is on %v", queue, names), func() error {
		got, err := f.checkReplicasAt(want[0], queue)
		if err == nil && !slices.Equal(got, names) {
			err = fmt.Errorf("it is on %v", got)
		}
		return err
	})
}

// resize takes a quorum queue down to one replica, up to all nodes, and back to three replicas.
func (f *faultRun) resize() {
	crashAt := -1
	if f.crashDue {
		crashAt = f.random.IntN(4)
	}
	holders, changes := f.replicaNodes(resizedQueue), 0
	for _, size := range []int{1, len(f.nodes), 3} {
		for ; len(holders) != size; changes++ {
			f.crashDue = changes == crashAt
			if len(holders) > size {
				n := f.pick(holders)
				f.retryOperation(f.randomNode(), "queues", "delete_member", resizedQueue, f.nameOf(n))
				holders = slices.DeleteFunc(holders, func(h *node) bool { return h == n })
			} else {
				n := f.randomNodeExcept(holders...)
				f.retryOperation(f.randomNode(), "queues", "add_member", resizedQueue, f.nameOf(n))
				holders = append(holders, n)
			}
		}
		f.awaitReplicaNodes(resizedQueue, holders...)
		if slices.Contains(holders, f.crashed) {
			f.checkAsLeader(f.crashed, resizedQueue, holders)
		}
	}
}

// checkAsLeader makes a node the leader by draining the others, and checks its Raft configuration. The management
// API shows only the leader's configuration, so a follower with a stale one would otherwise go unnoticed.
func (f *faultRun) checkAsLeader(n *node, queue string, holders []*node) {
	rest := slices.DeleteFunc(slices.Clone(f.nodes), func(other *node) bool { return other == n })
	f.await("all nodes run", f.checkNodes)
	f.crashed = nil // the node is checked once
	f.await(f.nameOf(n)+" leads "+queue, func() error {
		for _, other := range rest { // a drain hands over only to a replica that is in sync at that moment
			f.retryCommand(other, "upgrade", "drain")
		}
		p, err := f.placement(n, queue)
		if err == nil && p.Node != f.nameOf(n) {
			err = fmt.Errorf("%s leads it", p.Node)
		}
		return err
	})
	at := slices.Index(holders, n) // a drained node accepts no HTTP connection
	f.awaitReplicaNodes(queue, slices.Concat(holders[at:], holders[:at])...)
	for _, other := range rest {
		f.retryCommand(other, "upgrade", "revive")
	}
}

// move moves the only replica of a quorum queue to another node, and restarts or kills the old node immediately.
func (f *faultRun) move() {
	from := f.replicaNodes(singleQueue)[0]
	to := f.randomNodeExcept(from)
	restore := func() {}
	if !f.crashDue { // on a fast disk, the change is complete before a restart can interrupt it
		restore = f.delaySyncs(to, time.Duration(100+f.random.IntN(600))*time.Millisecond)
	}
	crashLater := f.postponeCrash()
	f.retryOperation(f.randomNode(), "queues", "add_member", singleQueue, f.nameOf(to))
	f.crashDue = crashLater
	f.retryOperation(f.randomNode(), "queues", "delete_member", singleQueue, f.nameOf(from))
	from.Await()
	if f.random.IntN(2) == 0 {
		from.Restart()
	} else {
		f.killAndStart(from)
	}
	restore()
	f.awaitReplicaNodes(singleQueue, to)
}

// moveQueue moves a classic queue or a quorum queue with one replica to another node. A crash may abort the move,
// and the repeated command then starts a new one.
func (f *faultRun) moveQueue() {
	queue := []string{movedQueue, singleQueue}[f.random.IntN(2)]
	to := f.randomNodeExcept(f.replicaNodes(queue)[0])
	f.retryOperation(f.randomNode(), "queues", "move", queue, f.nameOf(to))
	f.awaitReplicaNodes(queue, to)
}

// shrinkAndGrow removes all replicas from a node, restarts it, and gives it the replicas back. A fault can make
// either command fail for some queues, so the test checks the result and repeats them.
func (f *faultRun) shrinkAndGrow() {
	n, crashLater := f.randomNode(), f.postponeCrash()
	if !f.omits(singleQueue) && f.replicaNodes(singleQueue)[0] == n { // shrink fails for a queue's only replica
		to := f.randomNodeExcept(n)
		f.retryOperation(f.randomNode(), "queues", "move", singleQueue, f.nameOf(to))
		f.awaitReplicaNodes(singleQueue, to)
	}
	var queues []string
	f.await("the queues are listed", func() (err error) {
		queues, err = f.replicasOn(n)
		return err
	})
	until := func(want []string, words ...string) {
		f.await(words[1]+" takes effect", func() error {
			err := f.attempt(f.randomNodeExcept(n), words...)
			if got, failed := f.replicasOn(n); failed != nil || !slices.Equal(got, want) {
				time.Sleep(time.Second)
				return errors.Join(err, failed, fmt.Errorf("%s has replicas of %v, want %v", f.nameOf(n), got, want))
			}
			return err
		})
	}
	until(nil, "queues", "shrink", f.nameOf(n))
	n.Await()
	n.Restart()
	f.crashDue = crashLater
	until(queues, "queues", "grow", f.nameOf(n), "all", "--queue-pattern", "^("+strings.Join(queues, "|")+")$")
}

// replicasOn returns the sorted names of the workloads' quorum queues and state queues that have one of several
// replicas on a node.
func (f *faultRun) replicasOn(n *node) (names []string, err error) {
	for _, path := range []string{"queues?columns=name,members", "leveret/state-queues"} {
		var queues []stateQueue
		if err := f.query(n, path, &queues); err != nil {
			return nil, err
		}
		for _, q := range queues {
			isUsed := strings.Contains(q.Name, "load.") ||
				slices.Contains([]string{"amq.state.groups.kafka", retainedQueue, willQueue}, q.Name)
			if isUsed && len(q.Members) > 1 && slices.Contains(q.Members, f.nameOf(n)) {
				names = append(names, q.Name)
			}
		}
	}
	slices.Sort(names)
	return names, nil
}

func (f *faultRun) drainAndRevive() {
	n := f.randomNode()
	f.retryOperation(n, "upgrade", "drain")
	f.awaitAvailable(n)
	f.retryCommand(n, "upgrade", "revive")
}

// changePolicy gives a live classic queue another ha-mode policy, or clears the policy.
func (f *faultRun) changePolicy() {
	chosen := []*node{f.randomNode()}
	for range f.random.IntN(3) {
		chosen = append(chosen, f.randomNodeExcept(chosen...))
	}
	definition := map[string]any{"ha-mode": "all"}
	if f.random.IntN(3) == 0 {
		chosen = f.nodes
	} else {
		var names []string
		for _, n := range chosen {
			names = append(names, f.nameOf(n))
		}
		definition = map[string]any{"ha-mode": "nodes", "ha-params": names}
	}
	text, err := json.Marshal(definition)
	if err != nil {
		f.t.Fatal(err)
	}
	f.retryOperation(f.randomNode(), "ctl", "set_policy", "changing", "^"+policyQueue+"$", string(text))
	f.awaitReplicaNodes(policyQueue, chosen...)
	if f.random.IntN(3) == 0 {
		f.retryOperation(f.randomNode(), "ctl", "clear_policy", "changing")
	}
}

func (f *faultRun) resetAndRejoin() { f.resetNode(f.randomNode()) }

// resetNode resets a node, which then joins again through its seeds. A failure repeats the whole procedure,
// because a node that crashed starts with its application running.
func (f *faultRun) resetNode(n *node) {
	f.await("the node is reset", func() error {
		if _, err := f.execute(n, "ctl", "stop_app"); err != nil {
			return err
		}
		return f.attempt(n, "ctl", "reset")
	})
	f.retryCommand(n, "ctl", "start_app")
}

// forgetAndRejoin forgets a dead node. The node then returns with its data, is reset, and joins again.
func (f *faultRun) forgetAndRejoin() {
	n := f.randomNode()
	n.Kill()
	f.retryOperation(f.randomNodeExcept(n), "ctl", "forget_cluster_node", f.nameOf(n))
	if f.crashed != nil {
		f.crashed.Await()
	}
	announced := f.deletionOutput
	n.Launch()
	f.resetNode(n)
	f.deletionOutput = announced // the queues were deleted by forget_cluster_node, so its output must have named them
}

// replaceDisk starts a dead node with an empty data directory. If the node held the only copy of a queue, the
// cluster refuses it until the administrator forgets the node.
func (f *faultRun) replaceDisk() {
	n := f.randomNode()
	n.Kill()
	f.wipe(n)
	logged := len(n.Output())
	n.Launch()
	if f.crashDue {
		f.prepareCrash()()
	}
	refused := false
	f.await("the empty node joins or is refused", func() error {
		out := n.Output()[logged:]
		if refused = strings.Contains(out, "forget_cluster_node"); refused || strings.Contains(out, "Server startup complete") {
			return nil
		}
		return errors.New("it has done neither")
	})
	if !refused {
		return
	}
	if n.Alive() {
		n.Kill()
	}
	f.retryOperation(f.randomNodeExcept(n), "ctl", "forget_cluster_node", f.nameOf(n))
	n.Start()
}

// wipe empties the data directory of a stopped node. The directory itself may be a mount point.
func (f *faultRun) wipe(n *node) {
	entries, err := os.ReadDir(n.Dir())
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(n.Dir(), e.Name())))
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

// nodeBackup is a backup file, which contains every message that was confirmed before began.
type nodeBackup struct {
	file  string
	began time.Time
}

func (f *faultRun) backUp(n *node) nodeBackup {
	b := nodeBackup{filepath.Join(f.t.TempDir(), "backup"), time.Now()}
	f.retryOperation(n, "ctl", "backup", b.file)
	if f.crashed != nil {
		f.await("all nodes run", f.checkNodes)
	}
	return b
}

// maxTransit bounds the time from the publish of a dead letter, a delayed message or a link's message to its arrival
// in the target queue. The backups of several nodes are not simultaneous, so a message that moves between two
// queues meanwhile can be in none of them (docs/operate/backup-and-recovery.md).
const maxTransit = 3 * time.Second

// expectRestore records that a restore is about to roll back the queues that have their only copy
// on a node, or all queues if restoredAll is set.
func (f *faultRun) expectRestore(n *node, since time.Time) {
	f.restored = n
	for _, l := range f.loads {
		for _, queue := range l.queues() {
			if f.restoredAll || f.isOnlyOn(n, queue) {
				f.rewound[queue] = since
				if f.restoredAll && l.indirect() {
					f.rewound[queue] = since.Add(-maxTransit)
				}
				l.allowReplay()
			}
		}
	}
}

// restoreFrom replaces the data of a stopped node, and removes the backup.
func (f *faultRun) restoreFrom(n *node, b nodeBackup) {
	f.wipe(n)
	f.retryCommand(n, "ctl", "restore", b.file)
	if err := os.Remove(b.file); err != nil {
		f.t.Fatal(err)
	}
}

// restoreOne restores one node from a backup that is a few seconds old. Replicated queues lose nothing.
func (f *faultRun) restoreOne() {
	n := f.randomNode()
	crashLater := f.postponeCrash()
	b := f.backUp(n)
	f.holdFault(5)
	f.expectRestore(n, b.began)
	n.Kill()
	f.restoreFrom(n, b)
	n.Launch()
	if crashLater {
		f.prepareCrash()()
	}
}

// restoreAll restores every node from its own backup. What was confirmed before the first backup must survive.
func (f *faultRun) restoreAll() {
	rewindStreams := f.checkpointStreams()
	stopTopics, resumeTopics := f.checkpointTopics()
	var backups []nodeBackup
	for _, n := range f.nodes {
		backups = append(backups, f.backUp(n))
	}
	f.holdFault(3)
	f.restoredAll = true
	f.expectRestore(nil, backups[0].began)
	for _, n := range f.nodes {
		n.Kill()
	}
	rewindStreams()
	stopTopics()
	for i, n := range f.nodes {
		f.restoreFrom(n, backups[i])
		f.retryCommand(n, "ctl", "force_boot")
	}
	f.startAll(f.nodes...)
	resumeTopics()
}
