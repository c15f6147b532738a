package ctl

import (
	"fmt"
	"net/http"
	"time"

	"github.com/leveretmq/leveret/mgmt/api"
)

var moveCommand = command{
	use:   "move QUEUE NODE",
	short: "Move an unreplicated durable queue to another node while it is in use",
	long: "The queue keeps its messages, their order and its consumers. It must be a durable classic queue " +
		"without mirrors, or a quorum queue with one replica. A moved classic queue writes all messages to disk " +
		"from then on, including transient ones. The command waits until the move ends, with no limit unless " +
		"you set --timeout. If you interrupt the command, the move continues; cancel_move cancels it.",
	example: "move orders rabbit@host3 --vhost shop",
	do:      moveQueue,
}

var cancelMoveCommand = command{
	use:     "cancel_move QUEUE",
	short:   "Cancel the move of a queue, so that it stays on its node",
	example: "cancel_move orders --vhost shop",
	do: func(r *run) error {
		m := queueMove{vhost: r.vhost, name: r.args[0]}
		r.banner("Cancelling the move of %s ...", &m)
		return m.explain(r.remove(m.path()))
	},
}

// queueMove is the move of one queue to the node named to.
type queueMove struct {
	vhost, name, to string
	phase           string    // the last phase that was printed
	printedAt       time.Time // when progress was last printed
}

// String names the queue. The quotes keep control characters in names off the terminal.
func (m *queueMove) String() string { return fmt.Sprintf("queue %q in vhost %q", m.name, m.vhost) }

func (m *queueMove) path() string { return "leveret/" + api.Path("queues", m.vhost, m.name, "move") }

// explain converts an error of the move endpoint.
func (m *queueMove) explain(err error) error {
	switch {
	case api.HasStatus(err, http.StatusNotFound):
		return failed(exitUnavailable, fmt.Sprintf("%s was not found; "+
			"check the name with `leveret ctl list_queues`, and set the virtual host with --vhost", m))
	case api.HasStatus(err, http.StatusConflict), api.HasStatus(err, http.StatusBadRequest):
		return failed(exitUnavailable, err.Error())
	}
	return err
}

func (m *queueMove) start(r *run) error {
	_, err := r.call(http.MethodPost, m.path(), api.MoveRequest{Node: m.to})
	return err
}

const (
	movePollInterval     = 100 * time.Millisecond
	moveProgressInterval = 5 * time.Second // between two lines of progress within one phase
)

// moveDeadline returns when a command stops waiting for moves, or the zero time. The default
// timeout does not apply, because the duration of a move depends on the size of the queue.
func (r *run) moveDeadline() time.Time {
	if !r.cmd.Flags().Changed("timeout") || r.timeout() == 0 {
		return time.Time{}
	}
	return time.Now().Add(r.timeout())
}

func isPast(deadline time.Time) bool { return !deadline.IsZero() && time.Now().After(deadline) }

// await prints the progress of a move until it has ended. It fails unless the queue is then on the
// target.
func (m *queueMove) await(r *run, deadline time.Time) error {
	for ; ; time.Sleep(movePollInterval) {
		var status api.Move
		err := r.get(m.path(), &status)
		switch node := orZero(status.Node); {
		case err != nil:
			return m.explain(err)
		case orZero(status.MovingTo) == m.to:
		case node == m.to:
			r.banner("Moved %s to node %s", m, m.to)
			return nil
		default:
			return failed(exitUnavailable, fmt.Sprintf("the move of %s was cancelled or aborted, and the queue stays on node %s; "+
				"look for \"queue move\" in the logs for the cause, and then move it again", m, node))
		}
		m.printProgress(r, status)
		if isPast(deadline) {
			return &Exit{exitTimeout, fmt.Sprintf("Error: timed out waiting for the move of %s, which continues in the background; "+
				"repeat the command to wait for it, or run `leveret queues cancel_move`", m)}
		}
	}
}

func (m *queueMove) printProgress(r *run, status api.Move) {
	phase := orZero(status.Phase)
	if phase == m.phase && time.Since(m.printedAt) < moveProgressInterval {
		return
	}
	m.phase, m.printedAt = phase, time.Now()
	if copied, all := status.MessagesCopied, status.Messages; phase == "copying" && copied != nil && all != nil {
		phase += fmt.Sprintf(", %v of %v messages", *copied, *all)
	}
	r.banner("  %q: %s", m.name, phase)
}

func moveQueue(r *run) error {
	m, deadline := queueMove{vhost: r.vhost, name: r.args[0], to: r.args[1]}, r.moveDeadline()
	r.banner("Moving %s to node %s ...", &m, m.to)
	if err := m.start(r); err != nil {
		return m.explain(err)
	}
	return m.await(r, deadline)
}
