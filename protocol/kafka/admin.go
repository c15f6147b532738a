package kafka

import (
	"errors"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// This file has the APIs that create and extend topics. Each topic is one metadata change, which
// any node can make. The request's timeout limits the wait for an authorization backend and for the new
// leaders, but not for the changes.

const (
	// maxNewTopicName is Kafka's limit. It leaves room for the number in the name of a partition's stream.
	maxNewTopicName = 249
	// maxPartitionsPerRequest limits the partitions of all topics in a request, as Kafka does.
	maxPartitionsPerRequest = 10_000
	// useDefault is the partition count or replication factor that selects the default.
	useDefault = -1
)

var (
	errDuplicateTopic    = errorf(codeInvalidRequest, "the request names the topic more than once")
	errTooManyPartitions = errorf(codePolicyViolation,
		"a request may create at most %d partitions; send fewer topics at once", maxPartitionsPerRequest)
	errManualAssignment = errorf(codeInvalidReplicaAssignment,
		"replicas cannot be assigned manually; omit the assignment, and the broker spreads them over the nodes")
)

// forEachTopic calls respond once for each name in topics, with the result of apply. It refuses a name
// that is listed several times, and stops applying when the connection closes.
func forEachTopic[T any, N comparable](
	c *conn, topics []T, name func(T) N, apply func(T) error, respond func(N, error),
) {
	counts := map[N]int{}
	for _, t := range topics {
		counts[name(t)]++
	}
	for _, t := range topics {
		switch n := name(t); {
		case counts[n] == 0: // answered before
		case counts[n] > 1:
			counts[n] = 0
			respond(n, errDuplicateTopic)
		case c.ctx.Err() != nil:
			return
		default:
			respond(n, apply(t))
		}
	}
}

func (c *conn) createTopics(r *kmsg.CreateTopicsRequest) *kmsg.CreateTopicsResponse {
	type topic = kmsg.CreateTopicsRequestTopic
	resp, partitions := kmsg.NewPtrCreateTopicsResponse(), 0
	for _, t := range r.Topics {
		partitions += min(max(c.partitionCount(t), 1), broker.MaxPartitions)
	}
	deadline := adminDeadline(r.TimeoutMillis)
	defer c.session.EndPreauthorization()
	var created broker.TopicSettings
	forEachTopic(c, r.Topics, func(t topic) string { return t.Topic }, func(t topic) (err error) {
		if partitions > maxPartitionsPerRequest {
			return errTooManyPartitions
		}
		checks := func(d broker.DryRun) { collectNewPartitions(d, t.Topic, 0, c.partitionCount(t)) }
		if err := c.authorizeAdmin(deadline, checks); err != nil {
			return err
		}
		created, err = c.createTopic(t, r.ValidateOnly)
		return err
	}, func(name string, err error) {
		result := kmsg.NewCreateTopicsResponseTopic()
		result.Topic, result.ErrorCode, result.ErrorMessage = name, codeOf(err), messageOf(err)
		if err == nil {
			c.describeCreated(&result, created)
		}
		resp.Topics = append(resp.Topics, result)
	})
	deadline = electionDeadline(r.TimeoutMillis)
	for i := range resp.Topics {
		if t := &resp.Topics[i]; t.ErrorCode == codeNone && !r.ValidateOnly {
			if err := c.awaitElections(t.Topic, 0, deadline); err != nil {
				t.ErrorCode, t.ErrorMessage = codeOf(err), messageOf(err)
			}
		}
	}
	return resp
}

func (c *conn) describeCreated(result *kmsg.CreateTopicsResponseTopic, t broker.TopicSettings) {
	result.NumPartitions, result.ReplicationFactor = int32(t.Partitions), int16(t.Replicas)
	if found, exists := c.session.Topic(t.Name); exists {
		result.TopicID = topicID(found)
	}
	if notice := creationNotice(t); notice != "" { // the response has no other field for it
		result.ErrorMessage = new(truncate(notice, maxErrorText))
	}
	for _, e := range c.describeTopicConfig(t) {
		result.Configs = append(result.Configs,
			kmsg.CreateTopicsResponseTopicConfig{Name: e.name, Value: new(e.text), Source: int8(e.source)})
	}
}

// creationNotice says how a new topic differs from one in Kafka. It is empty if it does not.
func creationNotice(t broker.TopicSettings) string {
	var parts []string
	if t.Replicas == 2 {
		parts = append(parts, "a partition with two replicas is unavailable while either is down")
	}
	if ignored := t.Config.Ignored(); len(ignored) > 0 {
		parts = append(parts, "these configuration keys are stored but have no effect: "+strings.Join(ignored, ", "))
	}
	return strings.Join(parts, "; ")
}

func (c *conn) partitionCount(t kmsg.CreateTopicsRequestTopic) int {
	if t.NumPartitions == useDefault {
		return c.srv.opt.DefaultPartitions
	}
	return int(t.NumPartitions)
}

// autoCreateTopic creates a topic with the defaults, for Metadata.
func (c *conn) autoCreateTopic(name string) error {
	_, err := c.createTopic(
		kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: useDefault, ReplicationFactor: useDefault}, false)
	return err
}

func (c *conn) createTopic(t kmsg.CreateTopicsRequestTopic, validateOnly bool) (made broker.TopicSettings, err error) {
	if err := checkNewTopicName(t.Topic); err != nil {
		return made, err
	}
	if len(t.ReplicaAssignment) > 0 {
		return made, errManualAssignment
	}
	topic := broker.NewTopic{Name: t.Topic, Partitions: c.partitionCount(t), ValidateOnly: validateOnly}
	for _, e := range t.Configs {
		topic.Config = append(topic.Config, topicconfig.SetOrDelete(e.Name, e.Value))
	}
	switch factor, nodes := int(t.ReplicationFactor), c.clusterSize(); {
	case factor == useDefault:
	case factor < 1 || factor > nodes:
		return made, errorf(codeInvalidReplicationFactor, "invalid replication factor %d: expected -1 for the "+
			"default, or at least 1 and at most the number of nodes, which is %d", factor, nodes)
	case factor == 2: // two replicas tolerate one failure in Kafka, but Raft needs three for that
		topic.Replicas = 3
	default:
		topic.Replicas = factor
	}
	if made, err = c.session.CreateTopic(topic); err != nil {
		return made, topologyError(t.Topic, err)
	}
	switch notice := creationNotice(made); {
	case validateOnly:
	case notice != "":
		c.log.Warn("Kafka topic created; "+notice, "topic", t.Topic, "partitions", made.Partitions)
	default:
		c.log.Info("Kafka topic created", "topic", t.Topic, "partitions", made.Partitions)
	}
	return made, nil
}

// clusterSize returns the number of nodes, including those that are down.
func (c *conn) clusterSize() int { return max(len(c.srv.opt.Broker.Nodes.List()), 1) }

// checkNewTopicName applies Kafka's rules, and the broker's reserved prefix.
func checkNewTopicName(name string) error {
	illegal := func(r rune) bool {
		return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '.' ||
			r == '_' || r == '-')
	}
	switch {
	case name == "" || name == "." || name == ".." || len(name) > maxNewTopicName || strings.ContainsFunc(name, illegal):
		return errorf(codeInvalidTopicException, "invalid topic name %.60q: expected 1 to %d ASCII letters, digits, "+
			"'.', '_' and '-', and not just one or two dots", name, maxNewTopicName)
	case strings.HasPrefix(name, "amq."):
		return errorf(codeInvalidTopicException, "invalid topic name %.60q: the prefix 'amq.' is reserved", name)
	}
	return nil
}

// topologyError gives an error of CreateTopic, GrowTopic or ConfigureTopic its Kafka code.
func topologyError(topic string, err error) error {
	refusal, _ := errors.AsType[*message.Error](err)
	switch {
	case errors.Is(err, topicconfig.ErrInvalid):
		return errorf(codeInvalidConfig, "%v", err)
	case errors.Is(err, broker.ErrTopicExists):
		return errorf(codeTopicAlreadyExists, "Topic '%s' already exists.", topic) // some tools match Kafka's text
	case errors.Is(err, broker.ErrSuperStreamExists):
		// Applications take TOPIC_ALREADY_EXISTS for a success, but there is no such topic.
		cause := strings.TrimPrefix(err.Error(), broker.ErrSuperStreamExists.Error()+": ")
		return errorf(codeInvalidTopicException, "topic '%s' needs a name that is in use: %s; delete it or choose "+
			"another topic name", topic, cause)
	case errors.Is(err, broker.ErrTopicSize), errors.Is(err, broker.ErrTopicFixedSize):
		return errorf(codeInvalidPartitions, "topic '%s': %v", topic, err)
	case refusal != nil && refusal.Code == message.PreconditionFailed: // a limit on queues or exchanges
		return errorf(codePolicyViolation, "%s", refusal.Text)
	}
	return err
}

func (c *conn) createPartitions(r *kmsg.CreatePartitionsRequest) *kmsg.CreatePartitionsResponse {
	type topic = kmsg.CreatePartitionsRequestTopic
	resp, added, firstNew := kmsg.NewPtrCreatePartitionsResponse(), 0, map[string]int{}
	deadline := adminDeadline(r.TimeoutMillis)
	defer c.session.EndPreauthorization()
	forEachTopic(c, r.Topics, func(t topic) string { return t.Topic }, func(t topic) error {
		found, err := c.findTopicToChange(t.Topic, deadline, func(d broker.DryRun, found broker.Topic) {
			collectNewPartitions(d, t.Topic, len(found.Partitions), int(t.Count))
		})
		more := min(max(int(t.Count), 0), broker.MaxPartitions) - len(found.Partitions)
		switch {
		case err != nil:
			return err
		case len(t.Assignment) > 0:
			return errManualAssignment
		case added+more > maxPartitionsPerRequest:
			return errTooManyPartitions
		}
		if err := c.session.GrowTopic(t.Topic, int(t.Count), r.ValidateOnly); err != nil {
			return topologyError(t.Topic, err)
		}
		if added += more; !r.ValidateOnly {
			firstNew[t.Topic] = len(found.Partitions)
			c.log.Info("Kafka topic extended", "topic", t.Topic, "partitions", t.Count)
		}
		return nil
	}, func(name string, err error) {
		resp.Topics = append(resp.Topics,
			kmsg.CreatePartitionsResponseTopic{Topic: name, ErrorCode: codeOf(err), ErrorMessage: messageOf(err)})
	})
	deadline = electionDeadline(r.TimeoutMillis)
	for i := range resp.Topics {
		if t := &resp.Topics[i]; t.ErrorCode == codeNone && !r.ValidateOnly {
			err := c.awaitElections(t.Topic, firstNew[t.Topic], deadline)
			t.ErrorCode, t.ErrorMessage = codeOf(err), messageOf(err)
		}
	}
	return resp
}
