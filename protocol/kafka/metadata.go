package kafka

import (
	"slices"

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
			kmsg.MetadataResponseBroker{NodeID: n.id, Host: n.Host, Port: int32(n.Port)})
	}
	if r.IncludeClusterAuthorizedOperations {
		resp.AuthorizedOperations = clusterOperations
	}
	describe := func(t broker.Topic) kmsg.MetadataResponseTopic {
		described := describeTopic(t, nodes)
		if r.IncludeTopicAuthorizedOperations {
			described.AuthorizedOperations = c.topicOperations(t)
		}
		return described
	}
	if r.Topics == nil || r.Version == 0 && len(r.Topics) == 0 {
		for _, name := range c.session.TopicNames() {
			if t, ok := c.session.Topic(name); ok && c.checkTopicAccess(t, anyAccess) == nil {
				resp.Topics = append(resp.Topics, describe(t))
			}
		}
		return resp
	}
	mayCreate := c.srv.opt.AutoCreateTopics && (r.Version < 4 || r.AllowAutoTopicCreation)
	created, seen := 0, map[string]bool{}
	for _, asked := range r.Topics {
		if asked.Topic == nil || seen[*asked.Topic] {
			continue
		}
		name := *asked.Topic
		seen[name] = true
		t, err := c.findTopic(name, anyAccess)
		if mayCreate && codeOf(err) == codeUnknownTopicOrPartition {
			if created++; created > maxAutoCreated {
				err = errorf(codeLeaderNotAvailable, "too many new topics in one request")
			} else {
				t, err = c.createAndFindTopic(name, err)
			}
		}
		if t.Unusable != nil { // clients report this code of Metadata to the application
			err = errorf(codeInvalidTopicException, "%v", err)
		}
		if err != nil {
			failed := kmsg.NewMetadataResponseTopic()
			failed.Topic, failed.ErrorCode = &name, codeOf(err)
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

// describeTopic lists the partitions of a topic. Only the given nodes count as online.
func describeTopic(t broker.Topic, nodes []node) kmsg.MetadataResponseTopic {
	described := kmsg.NewMetadataResponseTopic()
	described.Topic, described.Partitions = &t.Name, make([]kmsg.MetadataResponseTopicPartition, len(t.Partitions))
	for i, st := range t.Partitions {
		p, placement := &described.Partitions[i], broker.StreamNodes{}
		if st != nil {
			placement = st.Nodes()
		}
		p.Partition, p.Leader, p.LeaderEpoch, p.ErrorCode = int32(i), -1, -1, codeLeaderNotAvailable
		for _, replica := range placement.Replicas {
			id := int32(replica)
			p.Replicas = append(p.Replicas, id)
			if !slices.ContainsFunc(nodes, func(n node) bool { return n.id == id }) {
				p.OfflineReplicas = append(p.OfflineReplicas, id)
				continue
			}
			p.ISR = append(p.ISR, id)
			if placement.HasLeader && replica == placement.Leader {
				p.Leader, p.ErrorCode = id, codeNone
			}
		}
	}
	return described
}
