package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
)

// Metadata and DescribeGroups can ask which operations the user may perform. The response is a bit set of
// Kafka's ACL operations. It must not keep the value for "not requested", which kafka-python cannot decode.
const (
	// clusterOperations holds for every user, because no Kafka request changes the cluster.
	clusterOperations = 1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationDescribeConfigs |
		1<<kmsg.ACLOperationIdempotentWrite
	// groupOperations all follow from the read permission on a group's name.
	groupOperations = 1<<kmsg.ACLOperationRead | 1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationDelete
)

// topicOperations returns what the permissions on its streams allow for a topic that the user may see.
func (c *conn) topicOperations(t broker.Topic) int32 {
	operations := int32(1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationDescribeConfigs)
	for access, allowed := range map[broker.Access]int32{
		broker.Read:      1 << kmsg.ACLOperationRead,
		broker.Write:     1 << kmsg.ACLOperationWrite,
		broker.Configure: 1<<kmsg.ACLOperationCreate | 1<<kmsg.ACLOperationAlter | 1<<kmsg.ACLOperationDelete,
	} {
		if c.checkTopicAccess(t, access) == nil {
			operations |= allowed
		}
	}
	return operations
}
