package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
)

func (c *conn) deleteTopics(r *kmsg.DeleteTopicsRequest) *kmsg.DeleteTopicsResponse {
	resp := kmsg.NewPtrDeleteTopicsResponse()
	deadline := adminDeadline(r.TimeoutMillis)
	defer c.session.EndPreauthorization()
	forEachTopic(c, r.TopicNames, func(name string) string { return name },
		func(name string) error { return c.deleteTopic(name, deadline) },
		func(name string, err error) {
			resp.Topics = append(resp.Topics, kmsg.DeleteTopicsResponseTopic{Topic: &name, ErrorCode: codeOf(err)})
		})
	return resp
}

// deleteTopic deletes a super stream or a single stream, with its messages.
func (c *conn) deleteTopic(name string, deadline time.Time) error {
	t, err := c.findTopicToChange(name, deadline, func(d broker.DryRun, _ broker.Topic) {
		d.SuperStream(name, c.session.KnownPartitions(name))
	})
	switch {
	case err != nil:
	case t.Super:
		err = c.session.DeleteSuperStream(name)
	default:
		_, err = awaitLeader(c.ctx, func(done func(int, error)) {
			c.session.DeleteQueue(&broker.QueueDelete{Queue: name}, done)
		})
	}
	if err == nil {
		c.log.Info("Kafka topic deleted", "topic", name, "partitions", len(t.Partitions))
	} else if codeOf(err) != codeUnknownTopicOrPartition { // the response has no field for the reason
		c.warnOnce("topic cannot be deleted", "topic", truncate(name, maxTopicName), "err", err)
	}
	return err
}
