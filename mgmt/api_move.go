package mgmt

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/mgmt/api"
)

// movePath is the endpoint that starts, shows and cancels the move of a queue to another node.
const movePath = "/api/leveret/queues/{vhost}/{queue}/move"

// fromMoveError converts a refusal of the broker. Other errors pass through.
func fromMoveError(err error) error {
	switch e, refused := errors.AsType[*broker.MoveError](err); {
	case !refused:
		return err
	case e.Temporary:
		return &apiError{http.StatusConflict, "conflict", e.Text}
	default:
		return badRequest(e.Text)
	}
}

// forwardMove runs a request to move a queue on the queue's node, which knows its size. If that node
// cannot be asked, the handler runs here and names the cause.
func (r *route) forwardMove(c *request) error {
	if q, ok := c.broker().Views.Queue(c.vhost(), c.vars["queue"]); ok && c.broker().Replicas.CanForwardMove(&q.Queue) {
		return r.forwardToLeader(c)
	}
	return r.handle(c)
}

// startMove responds with 202 once the move is recorded, or with 204 if the queue is on that node.
func (c *request) startMove(in *api.MoveRequest) error {
	q, ok := c.broker().Views.Queue(c.vhost(), c.vars["queue"])
	if !ok {
		return notFound()
	}
	err := c.broker().Replicas.CheckMove(&q.Queue, in.Node)
	if err == nil {
		err = c.checkRoom(&q, in.Node)
	}
	if err == nil {
		err = c.broker().Replicas.StartMove(c.r.Context(), &q.Queue, in.Node, c.user.Name())
	}
	switch {
	case err == nil, errors.Is(err, broker.ErrAlreadyMoving):
		return c.respondAccepted()
	case errors.Is(err, broker.ErrAlreadyThere):
		return c.respondNoContent()
	}
	return c.respondChange(fromMoveError(err))
}

// nodeRoom has the fields of a node that decide whether it can take another queue.
type nodeRoom struct {
	MemoryAlarm bool  `json:"mem_alarm"`
	DiskAlarm   bool  `json:"disk_free_alarm"`
	DiskFree    int64 `json:"disk_free"` // 0 if unknown
	DiskLimit   int64 `json:"disk_free_limit"`
}

// checkRoom refuses a move to a node that has an alarm, or would get a disk alarm from this queue and
// the others that are moving there from this node.
func (c *request) checkRoom(q *broker.QueueView, node string) error {
	if c.broker().Nodes.LeaderOf(&q.Queue) != c.srv.nodeName() {
		return broker.MoveRefused(&q.Queue, "it is not running at the moment; try again in a few seconds")
	}
	var room nodeRoom
	err := c.getFromPeer(node, "/api/nodes/"+url.PathEscape(node), "columns=mem_alarm,disk_free_alarm,disk_free,disk_free_limit", &room)
	if err != nil {
		return broker.MoveRefused(&q.Queue, "node %s did not report its free disk space (%v); check that it is running, or choose another node", node, err)
	}
	need := storedSize(q)
	for _, other := range c.broker().Views.MovingQueues() {
		if c.broker().Nodes.MovingTo(&other.Queue) == node {
			need += storedSize(&other)
		}
	}
	return room.check(&q.Queue, node, need)
}

// check returns an error unless the node can store need more bytes.
func (r *nodeRoom) check(q *meta.Queue, node string, need int64) error {
	switch {
	case r.DiskAlarm:
		return broker.MoveRefused(q, "node %s has a disk alarm; free disk space on it, or choose another node", node)
	case r.MemoryAlarm:
		return broker.MoveRefused(q, "node %s has a memory alarm; wait until it clears, or choose another node", node)
	case r.DiskFree > 0 && r.DiskFree-r.DiskLimit < need:
		return broker.MoveRefused(q, "node %s has %d bytes of free disk space above its disk_free_limit, but needs about %d; "+
			"free disk space on it, consume messages first, or choose another node", node, max(r.DiskFree-r.DiskLimit, 0), need)
	}
	return nil
}

func storedSize(q *broker.QueueView) int64 {
	return broker.SizeOfCopy(q.Type() == stream, &q.Stats).Disk
}

// getFromPeer decodes another node's response to a GET request into v.
func (c *request) getFromPeer(node, path, query string, v any) error {
	body, err := c.fetchFromPeer(node, c.newPeerRequest(c.r.Context(), http.MethodGet, path, query, nil))
	if err != nil {
		return err
	}
	return json.Unmarshal(body, v)
}

func (c *request) cancelMove() error {
	q, ok := c.broker().Views.Queue(c.vhost(), c.vars["queue"])
	if !ok {
		return notFound()
	}
	return c.respondChange(fromMoveError(c.broker().Replicas.CancelMove(c.r.Context(), &q.Queue, c.user.Name())))
}

// getMove shows where a queue is, and the progress of its move. It works while a node is down.
// Each count is known on one node only.
func (c *request) getMove() (*api.Move, error) {
	q, ok := c.broker().Views.Queue(c.vhost(), c.vars["queue"])
	if !ok {
		return nil, notFound()
	}
	m, moving := q.Move()
	host, to, self := c.broker().Nodes.HostOf(&q.Queue), c.broker().Nodes.MovingTo(&q.Queue), c.srv.nodeName()
	var own, source, target api.Move
	if moving && c.broker().Nodes.LeaderOf(&q.Queue) == self {
		own.Messages = new(q.Stats.Stored())
	}
	if to == self {
		own.MessagesCopied = new(c.broker().Replicas.ReplicaMessages(q.ID))
	}
	if moving && c.peer == nil {
		for node, part := range map[string]*api.Move{host: &source, to: &target} {
			if node != self {
				_ = c.getFromPeer(node, c.r.URL.EscapedPath(), "", part) // the counts of a node that is down stay null
			}
		}
	}
	return &api.Move{Node: nonZero(host), MovingTo: nonZero(to), Phase: nonZero(string(m.Phase)),
		Messages:       cmp.Or(own.Messages, source.Messages, target.Messages),
		MessagesCopied: cmp.Or(own.MessagesCopied, target.MessagesCopied)}, nil
}

// movingTo returns the field moving_to, which is present only while the queue moves.
func (q *queueRow) movingTo() any {
	if node := q.cache.c.broker().Nodes.MovingTo(&q.Queue); node != "" {
		return node
	}
	return absent{}
}
