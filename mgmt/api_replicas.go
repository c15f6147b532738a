package mgmt

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/mgmt/api"
)

// On a standalone node a quorum queue has one replica, and these endpoints respond like a
// single-node RabbitMQ 4 cluster. In a cluster, replicas are placed automatically until an operator
// places them manually.

// unavailable returns a 503 error, which is RabbitMQ's response to a replica change that cannot be
// made.
func unavailable(reason string) error {
	return &apiError{http.StatusServiceUnavailable, "service_unavailable", reason}
}

// respondAccepted sends 202. RabbitMQ uses it for work that it does later, but here the work is
// already done.
func (c *request) respondAccepted() error {
	c.w.WriteHeader(http.StatusAccepted)
	return nil
}

// findQuorumQueue returns the quorum queue in the path. The replicas of a group stream are managed
// like those of a quorum queue.
func (c *request) findQuorumQueue() (q broker.QueueView, err error) {
	q, ok := c.broker().Views.QueueOrState(c.vhost(), c.vars["queue"])
	switch {
	case !ok:
		return q, notFound()
	case q.Type() == classic:
		return q, unavailable("classic_queue_not_supported")
	case q.Type() != quorum && !broker.IsGroupStream(&q.Queue):
		return q, unavailable("not_quorum_queue")
	}
	return q, nil
}

// findReplicaOwner returns the queue whose replicas a request changes: a quorum queue, or a stream if
// the query has type=stream. RabbitMQ's endpoints accept only quorum queues.
func (c *request) findReplicaOwner() (broker.QueueView, error) {
	switch c.query.Get("type") {
	case "", quorum:
		return c.findQuorumQueue()
	case stream:
		return c.findStreamQueue()
	}
	return broker.QueueView{}, badField("type", "must be quorum or stream")
}

// findStreamQueue returns the stream in the path.
func (c *request) findStreamQueue() (broker.QueueView, error) {
	q, ok := c.broker().Views.Queue(c.vhost(), c.vars["queue"])
	switch {
	case !ok:
		return q, notFound()
	case q.Type() != stream:
		return q, badRequest("the queue is a " + q.Type() + " queue, not a stream")
	}
	return q, nil
}

// stateQueues lists the hidden queues that store the state of exchanges, schedules, MQTT and Kafka consumer groups.
func (c *request) stateQueues() (rows []api.StateQueue, _ error) {
	for _, q := range c.broker().StateQueues.List() {
		all, online := c.broker().Nodes.MembersOf(&q)
		rows = append(rows, api.StateQueue{VHost: q.VHost, Name: q.Name, Type: quorum,
			Leader: c.broker().Nodes.LeaderOf(&q), Members: all, Online: online})
	}
	return rows, nil
}

// replicaNode checks that findReplicaOwner succeeds, and returns the member "node" of the request
// body.
func (c *request) replicaNode() (string, error) {
	b, err := c.readObject("node")
	if err != nil {
		return "", err
	}
	if _, err := c.findReplicaOwner(); err != nil {
		return "", err
	}
	return b.getString("node")
}

// quorumStatus lists the replicas of a quorum queue or a replicated classic queue. An unreplicated queue has no Raft
// log, so its indexes are 0.
func (c *request) quorumStatus() error {
	q, ok := c.broker().Views.QueueOrState(c.vhost(), c.vars["queue"])
	if !ok || q.Type() != classic || q.SingleCopy() {
		if _, err := c.findQuorumQueue(); err != nil {
			return err
		}
	}
	if rs := c.broker().Nodes.ReplicasOf(&q.Queue); len(rs) > 0 {
		return c.respond(replicaStatusRows(rs))
	}
	return c.respond(list{object{{"Node Name", c.srv.nodeName()}, {"Raft State", "leader"}, {"Membership", "voter"},
		{"Last Log Index", 0}, {"Last Written", 0},
		{"Last Applied", 0}, {"Commit Index", 0}, {"Snapshot Index", 0}, {"Term", 0}, {"Machine Version", 0}}})
}

// replicaStatusRows formats replicas with RabbitMQ's field names and states.
func replicaStatusRows(rs []broker.ReplicaView) (rows list) {
	for _, r := range rs {
		state, membership := "follower", "voter"
		switch {
		case r.IsLeader:
			state = "leader"
		case !r.Active:
			state = "noproc"
		}
		if !r.IsVoter {
			membership = "promotable"
		}
		rows = append(rows, object{{"Node Name", r.Name}, {"Raft State", state}, {"Membership", membership},
			{"Last Log Index", r.Last}, {"Last Written", r.Last},
			{"Last Applied", min(r.Last, r.Applied)}, {"Commit Index", r.Applied}, {"Snapshot Index", 0},
			{"Term", r.Term}, {"Machine Version", 0}})
	}
	return rows
}

// addReplica adds a replica of a queue on a node. A standalone node already has the only replica.
func (c *request) addReplica() error {
	node, err := c.replicaNode()
	if err != nil {
		return err
	}
	if nodes := c.broker().Nodes.List(); len(nodes) < 2 && node == c.srv.nodeName() {
		return c.respondChange(nil)
	}
	q, err := c.findReplicaOwner()
	if err == nil && q.Type() == stream {
		err = c.broker().Replicas.AddStreamReplica(c.r.Context(), &q.Queue, node)
	} else if err == nil {
		err = c.broker().Replicas.Add(c.r.Context(), &q.Queue, node)
	}
	switch {
	case errors.Is(err, broker.ErrNoNode):
		err = unavailable("node_not_running")
	case errors.Is(err, broker.ErrNoLeader), errors.Is(err, broker.ErrMoving), errors.Is(err, broker.ErrHomeDown),
		errors.Is(err, broker.ErrConversionPending):
		err = unavailable(err.Error())
	}
	return c.respondChange(err)
}

// deleteReplica removes the replica of a queue from a node.
func (c *request) deleteReplica() error {
	node, err := c.replicaNode()
	if err != nil {
		return err
	}
	if len(c.broker().Nodes.List()) < 2 && node == c.srv.nodeName() {
		return unavailable("last_node")
	}
	q, err := c.findReplicaOwner()
	if err == nil {
		err = c.removeReplica(&q.Queue, node)
	}
	if err != nil {
		return err
	}
	return c.awaitRemoval(node, q.ID)
}

// awaitRemoval responds when the queues no longer need their replicas on a node, so that the node
// can be stopped safely.
func (c *request) awaitRemoval(node string, queues ...uint64) error {
	if err := c.broker().Replicas.AwaitRemoval(c.r.Context(), node, queues...); err != nil {
		return unavailable(err.Error())
	}
	return c.respondAccepted()
}

// removeReplica removes one replica, and returns RabbitMQ's error for the last one. It succeeds if
// the node has no replica.
func (c *request) removeReplica(q *meta.Queue, node string) error {
	err := c.broker().Replicas.Remove(c.r.Context(), q, node)
	switch {
	case errors.Is(err, broker.ErrNoNode):
		return nil
	case errors.Is(err, broker.ErrLastReplica):
		return unavailable("last_node")
	case errors.Is(err, broker.ErrMajority), errors.Is(err, broker.ErrMoving):
		return unavailable(err.Error())
	}
	return err
}

// matchingReplicatedQueues returns the replicated queues whose virtual hosts and names match the
// patterns. wanted is a queue type or "all".
func (c *request) matchingReplicatedQueues(wanted, vhosts, names string) (all []meta.Queue, err error) {
	if err := broker.CheckPatternCosts(vhosts, names); err != nil {
		return nil, err
	}
	vhost, err := broker.Matcher(cmp.Or(vhosts, ".*"))
	if err != nil {
		return nil, badRequest("invalid_pattern")
	}
	name, err := broker.Matcher(cmp.Or(names, ".*"))
	if err != nil {
		return nil, badRequest("invalid_pattern")
	}
	return slices.DeleteFunc(c.broker().Replicas.ReplicatedQueues(), func(q meta.Queue) bool {
		kind, typed := q.Arguments.Get("x-queue-type")
		if !typed {
			kind = classic
		} else if broker.IsGroupStream(&q) {
			kind = quorum
		}
		return wanted != "all" && kind != wanted || !vhost(q.VHost) || !name(q.Name)
	}), nil
}

// growReplicas adds a replica on the node in the path to all matching queues, or to those with an
// even number of replicas. It continues after a queue that cannot get one, and then fails.
func (c *request) growReplicas() error {
	if err := c.checkNode(); err != nil {
		return err
	}
	b, err := c.readObject("vhost_pattern", "queue_pattern", "strategy")
	if err != nil {
		return err
	}
	var texts [3]string
	for i, key := range []string{"vhost_pattern", "queue_pattern", "strategy"} {
		if texts[i], err = b.getString(key); err != nil {
			return err
		}
	}
	queues, err := c.matchingReplicatedQueues(quorum, texts[0], texts[1])
	if err != nil {
		return err
	}
	var skipped skippedQueues
	for i := range queues {
		if q := &queues[i]; texts[2] == "all" || len(q.Replicas)%2 == 0 {
			switch err := c.broker().Replicas.Add(c.r.Context(), q, c.vars["node"]); {
			case errors.Is(err, broker.ErrNoNode):
				skipped.add(q, unavailable("node_not_running"))
			case errors.Is(err, broker.ErrNoLeader), errors.Is(err, broker.ErrMoving):
				skipped.add(q, err)
			case err != nil:
				return err
			}
		}
	}
	return c.respondChange(skipped.err())
}

// skippedQueues counts the queues whose replicas a request could not change, and describes the first.
type skippedQueues struct {
	count int
	first string
}

func (s *skippedQueues) add(q *meta.Queue, cause error) {
	if s.count++; s.count == 1 {
		s.first = fmt.Sprintf("queue '%s' in vhost '%s': %v", q.Name, q.VHost, cause)
	}
}

func (s *skippedQueues) err() error {
	if s.count == 0 {
		return nil
	}
	return unavailable(fmt.Sprintf("the replicas of %d queue(s) could not be changed, starting with %s", s.count, s.first))
}

// shrinkReplicas removes the quorum queue replicas from a node, which may be down. It continues
// after a replica that its queue cannot lose, and then fails.
func (c *request) shrinkReplicas() error {
	queues, err := c.matchingReplicatedQueues(quorum, "", "")
	if err != nil {
		return err
	}
	var ids []uint64
	var skipped skippedQueues
	for i := range queues {
		if err := c.removeReplica(&queues[i], c.vars["node"]); errors.As(err, new(*apiError)) {
			skipped.add(&queues[i], err)
		} else if err != nil {
			return err
		}
		ids = append(ids, queues[i].ID)
	}
	if err := skipped.err(); err != nil {
		return err
	}
	return c.awaitRemoval(c.vars["node"], ids...)
}

// rebalance spreads queue leaders evenly across the nodes. The CLI tools use the query to select
// the queues that may move.
func (c *request) rebalance() error {
	wanted := c.r.URL.Query()
	queues, err := c.matchingReplicatedQueues(cmp.Or(wanted.Get("type"), "all"), wanted.Get("vhost_pattern"),
		wanted.Get("queue_pattern"))
	if err != nil {
		return err
	}
	c.broker().Replicas.Rebalance(func(q *meta.Queue) bool {
		return slices.ContainsFunc(queues, func(other meta.Queue) bool { return other.ID == q.ID })
	})
	return c.respondNoContent()
}
