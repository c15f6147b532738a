package kafka

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
)

// clusterAPIs returns the APIs with which tools inspect a cluster. None of them changes anything.
func clusterAPIs() []api {
	return []api{
		newAPI(0, 1, (*conn).describeCluster),
		newAPI(0, 4, (*conn).describeLogDirs),
		newAPI(0, 0, (*conn).listReassignments),
		newAPI(0, 2, (*conn).electLeaders),
	}
}

func (c *conn) describeCluster(r *kmsg.DescribeClusterRequest) *kmsg.DescribeClusterResponse {
	const brokerEndpoints = 1
	resp, nodes := kmsg.NewPtrDescribeClusterResponse(), c.nodes()
	if r.EndpointType != brokerEndpoints {
		resp.ErrorCode = codeMismatchedEndpointType
		resp.ErrorMessage = new("there are no separate controllers; set bootstrap.servers")
		return resp
	}
	resp.ClusterID, resp.ControllerID = c.srv.opt.Broker.Nodes.ClusterID(), nodes[0].id
	for _, n := range nodes {
		resp.Brokers = append(resp.Brokers,
			kmsg.DescribeClusterResponseBroker{NodeID: n.id, Host: n.Host, Port: int32(n.Port), Rack: c.rack(n)})
	}
	if r.IncludeClusterAuthorizedOperations {
		resp.ClusterAuthorizedOperations = clusterOperations
	}
	return resp
}

// selectPartitions returns the topics of a request that exist and that the user may see, with nil for the partitions
// that it does not name. A null list selects everything.
func selectPartitions[T any](c *conn, asked []T, fields func(T) (string, []int32)) (topics []broker.Topic) {
	if asked == nil {
		return c.visibleTopics()
	}
	indexes := map[string][]int32{}
	for _, a := range asked {
		name, partitions := fields(a)
		indexes[name] = append(indexes[name], partitions...)
	}
	for name, partitions := range indexes {
		t, err := c.findTopic(name, anyAccess)
		if err != nil {
			continue
		}
		all := t.Partitions
		t.Partitions = make([]*broker.Stream, len(all))
		for _, i := range partitions {
			if st := streamAt(all, i); st != nil {
				t.Partitions[i] = st
			}
		}
		topics = append(topics, t)
	}
	slices.SortFunc(topics, func(x, y broker.Topic) int { return cmp.Compare(x.Name, y.Name) })
	return topics
}

// describeLogDirs returns the sizes of this node's replicas. Any user may ask, so the response reveals neither the
// path of the data directory nor the state of its disk.
func (c *conn) describeLogDirs(r *kmsg.DescribeLogDirsRequest) *kmsg.DescribeLogDirsResponse {
	dir := kmsg.DescribeLogDirsResponseDir{Dir: "/streams", TotalBytes: -1, UsableBytes: -1}
	fields := func(t kmsg.DescribeLogDirsRequestTopic) (string, []int32) { return t.Topic, t.Partitions }
	for _, t := range selectPartitions(c, r.Topics, fields) {
		topic := kmsg.DescribeLogDirsResponseDirTopic{Topic: t.Name}
		for i, st := range t.Partitions {
			if st == nil {
				continue
			}
			if size, ok := st.LocalBytes(); ok {
				topic.Partitions = append(topic.Partitions,
					kmsg.DescribeLogDirsResponseDirTopicPartition{Partition: int32(i), Size: size})
			}
		}
		if topic.Partitions != nil {
			dir.Topics = append(dir.Topics, topic)
		}
	}
	return &kmsg.DescribeLogDirsResponse{Dirs: []kmsg.DescribeLogDirsResponseDir{dir}}
}

// listReassignments returns the partitions of which a replica is moving to another node.
func (c *conn) listReassignments(r *kmsg.ListPartitionReassignmentsRequest) *kmsg.ListPartitionReassignmentsResponse {
	resp := kmsg.NewPtrListPartitionReassignmentsResponse()
	fields := func(t kmsg.ListPartitionReassignmentsRequestTopic) (string, []int32) { return t.Topic, t.Partitions }
	for _, t := range selectPartitions(c, r.Topics, fields) {
		topic := kmsg.ListPartitionReassignmentsResponseTopic{Topic: t.Name}
		for i, st := range t.Partitions {
			n := nodesOf(st)
			if !n.IsMoving {
				continue
			}
			from, to := int32(n.Move.From), int32(n.Move.To)
			replicas := append(replicaIDs(n), from, to)
			slices.Sort(replicas)
			topic.Partitions = append(topic.Partitions, kmsg.ListPartitionReassignmentsResponseTopicPartition{
				Partition: int32(i), Replicas: slices.Compact(replicas),
				AddingReplicas: []int32{to}, RemovingReplicas: []int32{from}})
		}
		if topic.Partitions != nil {
			resp.Topics = append(resp.Topics, topic)
		}
	}
	return resp
}

// electLeaders starts no election. Raft elects a leader whenever that is safe, and a leader is always its
// partition's preferred replica; see replicaIDs.
func (c *conn) electLeaders(r *kmsg.ElectLeadersRequest) *kmsg.ElectLeadersResponse {
	resp := kmsg.NewPtrElectLeadersResponse()
	if r.Topics == nil { // as in Kafka, this selects the partitions that need an election
		for _, t := range c.visibleTopics() {
			asked := kmsg.ElectLeadersRequestTopic{Topic: t.Name}
			for i, st := range t.Partitions {
				if st != nil && !st.Nodes().HasLeader {
					asked.Partitions = append(asked.Partitions, int32(i))
				}
			}
			r.Topics = append(r.Topics, asked)
		}
	}
	seen := map[string]bool{}
	for _, asked := range r.Topics {
		topic, t, err := kmsg.ElectLeadersResponseTopic{Topic: asked.Topic}, broker.Topic{}, errDuplicateTopic
		if !seen[asked.Topic] {
			seen[asked.Topic] = true
			t, err = c.findTopic(asked.Topic, anyAccess)
		}
		for _, i := range asked.Partitions {
			code := codeElectionNotNeeded
			switch st := streamAt(t.Partitions, i); {
			case err != nil:
				code = codeOf(err)
			case st == nil:
				code = codeUnknownTopicOrPartition
			case !st.Nodes().HasLeader:
				code = codeEligibleLeadersNotAvailable
			}
			topic.Partitions = append(topic.Partitions,
				kmsg.ElectLeadersResponseTopicPartition{Partition: i, ErrorCode: code})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}
