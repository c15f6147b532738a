package ctl

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

var drainCommand = command{
	use:   "drain",
	short: "Put the node into maintenance mode",
	long: "The node closes its listeners and all client connections, and transfers the leadership " +
		"of its queues to other nodes. Run revive to undo this. In a cluster, the command then lists the " +
		"durable queues and streams that exist only on this node, and on a terminal it offers to move them. It waits " +
		"for the moves with no limit unless you set --timeout.",
	example: "drain --move-queues",
	flags:   drain,
}

// drain enters maintenance mode first, so that the node gets no new queues while it moves the others.
func drain(f *pflag.FlagSet) action {
	move := f.Bool("move-queues", false, "move the unreplicated durable queues to other nodes; --move-queues=false does not ask")
	return func(r *run) error {
		deadline := r.moveDeadline()
		err := r.runMaintenance("drain",
			"Will put node %s into maintenance mode. The node will no longer serve any client traffic!")
		if err != nil {
			return err
		}
		plan, err := r.planDrain()
		switch {
		case err != nil && *move:
			return err
		case err != nil: // the node is drained, and scripts rely on the exit code
			fmt.Fprintf(r.errOut, "Warning: cannot list the queues that exist only on this node: %v\n", err)
			return nil
		}
		plan.print(r)
		switch {
		case len(plan.movable) == 0:
			return nil
		case !*move && !f.Changed("move-queues") && isTerminal(r.errOut) && isForegroundTerminal(r.in):
			*move = r.askToMove()
			deadline = r.moveDeadline()
		}
		if !*move {
			fmt.Fprintln(r.errOut, "To keep them available, run `leveret upgrade drain --move-queues`, or `leveret queues move QUEUE NODE`.")
			return nil
		}
		return plan.moveAll(r, deadline)
	}
}

// maxAnswerWait limits how long drain waits for an answer. Scripts often have an unattended
// terminal, for example under `ssh -t`, Ansible or `docker compose exec`.
const maxAnswerWait = 30 * time.Second

// askToMove returns false unless the operator agrees in time.
func (r *run) askToMove() bool {
	wait := min(cmp.Or(r.timeout(), maxAnswerWait), maxAnswerWait)
	fmt.Fprintf(r.errOut, "A moved classic queue writes all messages to disk, including transient ones.\n"+
		"Move the queues to other nodes now? No answer within %v means no. [y/N] ", wait)
	answer := make(chan bool, 1)
	go func() { answer <- readYes(r.in) }() // a read from a terminal cannot be cancelled; it ends with the process
	select {
	case yes := <-answer:
		return yes
	case <-time.After(wait):
		fmt.Fprintln(r.errOut)
		return false
	}
}

// drainPlan has the durable queues that exist only on a drained node, and the nodes that can take them.
type drainPlan struct {
	movable []api.QueueStatus
	targets []string
	load    map[string]int // queues by node, including those that are moving there
}

// planDrain returns an empty plan on a standalone node, whose queues have nowhere to go.
func (r *run) planDrain() (*drainPlan, error) {
	p := &drainPlan{load: map[string]int{}}
	var nodes []api.NodeStatus
	err := r.get("nodes?columns=name,running,being_drained", &nodes)
	if err != nil || len(nodes) < 2 {
		return p, err
	}
	for _, n := range nodes {
		if n.Running && !n.BeingDrained {
			p.targets = append(p.targets, n.Name)
		}
	}
	var queues []api.QueueStatus
	err = r.get("queues?columns=vhost,name,type,node,durable,exclusive,members,recoverable_slaves,moving_to,"+
		"messages,messages_stored", &queues)
	self := r.nodeName()
	for _, q := range queues {
		p.load[cmp.Or(q.MovingTo, q.Node)]++
		switch {
		case q.Node != self || !q.Durable || q.Exclusive:
		case q.MovingTo != "" || len(q.Members) < 2 && len(q.RecoverableMirrors) == 0:
			p.movable = append(p.movable, q)
		}
	}
	return p, err
}

// maxListedQueues limits the list that drain prints.
const maxListedQueues = 50

func (p *drainPlan) print(r *run) {
	if len(p.movable) > 0 {
		fmt.Fprintf(r.errOut, "Warning: these queues exist only on %s, and will be unavailable while it is down:\n", r.nodeName())
	}
	for _, q := range p.movable[:min(len(p.movable), maxListedQueues)] {
		var count any = "unknown"
		if q.Messages != nil {
			count = cmp.Or(q.Stored, *q.Messages) // only the latter without statistics
		}
		fmt.Fprintf(r.errOut, "  queue %q in vhost %q (messages: %v)\n", q.Name, q.VHost, count)
	}
	if more := len(p.movable) - maxListedQueues; more > 0 {
		fmt.Fprintf(r.errOut, "  and %d more\n", more)
	}
}

// concurrentMoves is how many queues drain moves at a time.
const concurrentMoves = 32

// moveAll moves each queue to the node with the fewest queues that accepts it. One queue that cannot
// move does not stop the others.
func (p *drainPlan) moveAll(r *run, deadline time.Time) error {
	left := len(p.movable)
	for batch := range slices.Chunk(p.movable, concurrentMoves) {
		if isPast(deadline) {
			return &Exit{exitTimeout, fmt.Sprintf("Error: timed out with %d queues still on this node; repeat the command to move them", left)}
		}
		var started []*queueMove
		for _, q := range batch {
			switch m, err := p.start(r, q); {
			case err == nil:
				started = append(started, m)
			case api.HasStatus(err, http.StatusNotFound): // the queue was deleted in the meantime
				left--
			default:
				fmt.Fprintf(r.errOut, "Error: %v\n", err)
			}
		}
		for _, m := range started {
			err := m.await(r, deadline)
			if exit, ok := errors.AsType[*Exit](err); ok && exit.Code == exitTimeout {
				return err
			} else if err != nil {
				fmt.Fprintln(r.errOut, err)
			} else {
				left--
			}
		}
	}
	if left > 0 {
		return failed(exitUnavailable, fmt.Sprintf("%d of %d queues were not moved. The node is in maintenance mode; "+
			"fix the causes above and repeat the command, or run `leveret upgrade revive`", left, len(p.movable)))
	}
	return nil
}

// start starts the move of a queue, unless it is moving already.
func (p *drainPlan) start(r *run, q api.QueueStatus) (m *queueMove, err error) {
	m = &queueMove{vhost: q.VHost, name: q.Name, to: q.MovingTo}
	if m.to != "" {
		return m, nil
	}
	err = fmt.Errorf("cannot move %s: no other node is running outside maintenance mode; start or revive one", m)
	slices.SortFunc(p.targets, func(x, y string) int {
		return cmp.Or(cmp.Compare(p.load[x], p.load[y]), cmp.Compare(x, y))
	})
	for _, m.to = range p.targets {
		if err = m.start(r); !api.HasStatus(err, http.StatusConflict) { // after a conflict, another node may have room
			break
		}
	}
	if err == nil {
		p.load[m.to]++
	}
	return m, err
}
