package kafka

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
)

// maxAutoCreated limits the topics that one Metadata request creates. Clients ask again for the rest.
const maxAutoCreated = 100

func (c *conn) metadata(r *kmsg.MetadataRequest) *kmsg.MetadataResponse {
	resp := kmsg.NewPtrMetadataResponse()
	nodes := c.nodes()
	// Any node accepts the requests that are meant for the controller.
	resp.ClusterID, resp.ControllerID = new(c.srv.opt.Broker.Nodes.ClusterID()), nodes[0].id
	for _, n := range c.brokers(nodes) {
		resp.Brokers = append(resp.Brokers,
			kmsg.MetadataResponseBroker{NodeID: n.id, Host: n.Host, Port: int32(n.Port), Rack: c.rack(n)})
	}
	if r.IncludeClusterAuthorizedOperations {
		resp.AuthorizedOperations = clusterOperations
	}
	var replicated []replicatedPartition
	defer func() { c.removeLagging(replicated) }()
	describe := func(t broker.Topic) kmsg.MetadataResponseTopic {
		c.awaitFirstElections(t)
		described := describeTopic(t, nodes)
		for i, st := range t.Partitions {
			if p := &described.Partitions[i]; len(p.Replicas) > 1 {
				replicated = append(replicated, replicatedPartition{st.ID(), p})
			}
		}
		described.TopicID = topicID(t)
		if r.IncludeTopicAuthorizedOperations {
			described.AuthorizedOperations = c.topicOperations(t)
		}
		return described
	}
	if r.Topics == nil || r.Version == 0 && len(r.Topics) == 0 {
		for _, t := range c.visibleTopics() {
			resp.Topics = append(resp.Topics, describe(t))
		}
		return resp
	}
	mayCreate := c.srv.opt.AutoCreateTopics && (r.Version < 4 || r.AllowAutoTopicCreation)
	type lookup struct {
		ref   topicRef
		name  string
		topic broker.Topic
		isNew bool
		err   error
	}
	var found []lookup // all topics are created before the first wait, so that their elections overlap
	created, seen := 0, map[topicRef]bool{}
	for _, asked := range r.Topics {
		ref := newTopicRef(asked.Topic, asked.TopicID)
		if asked.Topic == nil && !ref.hasID() || seen[ref] {
			continue
		}
		seen[ref] = true
		var t broker.Topic
		name, err := c.nameOf(ref)
		if err == nil {
			t, err = c.findTopic(name, anyAccess)
			err = ref.verify(t, err)
		}
		isNew := mayCreate && codeOf(err) == codeUnknownTopicOrPartition
		if isNew {
			if created++; created > maxAutoCreated {
				err = errorf(codeLeaderNotAvailable, "too many new topics in one request")
			} else {
				t, err = c.createAndFindTopic(name, err)
			}
		}
		found = append(found, lookup{ref, name, t, isNew, err})
	}
	deadline := time.Now().Add(firstElectionWait)
	for _, l := range found {
		ref, name, t, err := l.ref, l.name, l.topic, l.err
		if l.isNew && err == nil && c.awaitElections(name, 0, deadline) != nil {
			err = errorf(codeLeaderNotAvailable, "the new topic has no leaders yet")
		}
		if t.Unusable != nil { // clients report this code of Metadata to the application
			err = errorf(codeInvalidTopicException, "%v", err)
		}
		if err != nil {
			failed := kmsg.NewMetadataResponseTopic()
			if failed.TopicID, failed.ErrorCode = ref.id, codeOf(err); !ref.hasID() {
				failed.Topic = &name
			}
			if r.IncludeTopicAuthorizedOperations {
				failed.AuthorizedOperations = 0
			}
			resp.Topics = append(resp.Topics, failed)
		} else {
			resp.Topics = append(resp.Topics, describe(t))
		}
	}
	return resp
}

// rack returns the zone of a node, or nil.
func (c *conn) rack(n node) *string {
	if zone := c.srv.opt.Broker.Nodes.Zones()[uint64(n.id)]; zone != "" {
		return &zone
	}
	return nil
}

// createAndFindTopic creates a topic for which findTopic has returned the error missing.
func (c *conn) createAndFindTopic(name string, missing error) (broker.Topic, error) {
	err := c.autoCreateTopic(name)
	t, findErr := c.findTopic(name, anyAccess) // another client may have been faster
	switch code := codeOf(err); {
	case err == nil || findErr == nil:
		return t, findErr
	case code == codeRequestTimedOut:
		return t, errorf(codeLeaderNotAvailable, "%v", err)
	case code != codeInvalidTopicException && code != codeTopicAuthorizationFailed:
		c.warnOnce("topic cannot be created automatically", "topic", name, "err", err)
		return t, missing
	}
	return t, err
}

// describeTopic lists the partitions of a topic. Only the given nodes count as online, and as in sync.
func describeTopic(t broker.Topic, nodes []node) kmsg.MetadataResponseTopic {
	described := kmsg.NewMetadataResponseTopic()
	described.Topic, described.Partitions = &t.Name, make([]kmsg.MetadataResponseTopicPartition, len(t.Partitions))
	for i, st := range t.Partitions {
		p, placement := &described.Partitions[i], nodesOf(st)
		p.Partition, p.Leader, p.LeaderEpoch, p.ErrorCode = int32(i), -1, -1, codeLeaderNotAvailable
		p.Replicas = replicaIDs(placement)
		for _, id := range p.Replicas {
			if !slices.ContainsFunc(nodes, func(n node) bool { return n.id == id }) {
				p.OfflineReplicas = append(p.OfflineReplicas, id)
				continue
			}
			p.ISR = append(p.ISR, id)
			if placement.HasLeader && id == int32(placement.Leader) {
				p.Leader, p.ErrorCode = id, codeNone
			}
		}
	}
	return described
}

// replicatedPartition is a part of a response whose in-sync list must be measured.
type replicatedPartition struct {
	stream uint64
	*kmsg.MetadataResponseTopicPartition
}

// removeLagging removes the followers from the in-sync lists that are online but not known to be in sync.
func (c *conn) removeLagging(partitions []replicatedPartition) {
	var led []uint64
	for _, p := range partitions {
		if p.Leader >= 0 {
			led = append(led, p.stream)
		}
	}
	c.srv.isr.Await(c.ctx, led)
	now := time.Now()
	for _, p := range partitions {
		p.ISR = slices.DeleteFunc(p.ISR, func(id int32) bool {
			return id != p.Leader && !c.srv.isr.InSync(p.stream, uint64(id), now)
		})
	}
}

// nodesOf returns the nodes of a partition, which has none if its stream is missing.
func nodesOf(st *broker.Stream) broker.StreamNodes {
	if st == nil {
		return broker.StreamNodes{}
	}
	return st.Nodes()
}

// replicaIDs lists the leader first. Tools take the first replica for the preferred leader, and would otherwise
// report an imbalance that no election corrects.
func replicaIDs(n broker.StreamNodes) []int32 {
	ids := make([]int32, len(n.Replicas))
	for i, replica := range n.Replicas {
		if ids[i] = int32(replica); n.HasLeader && replica == n.Leader {
			ids[0], ids[i] = ids[i], ids[0]
		}
	}
	return ids
}
