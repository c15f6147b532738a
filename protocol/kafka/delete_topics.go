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
	for i := range r.TopicNames {
		r.Topics = append(r.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &r.TopicNames[i]})
	}
	counts := map[topicRef]int{}
	for _, t := range r.Topics {
		counts[newTopicRef(t.Topic, t.TopicID)]++
	}
	for _, t := range r.Topics {
		ref := newTopicRef(t.Topic, t.TopicID)
		name, err := c.nameOf(ref)
		switch {
		case counts[ref] == 0: // answered before
			continue
		case counts[ref] > 1:
			counts[ref], err = 0, errDuplicateTopic
		case ref.hasID() && t.Topic != nil && *t.Topic != "":
			err = errorf(codeInvalidRequest, "a topic must be given by its name or by its ID, but not by both")
		case err == nil:
			err = c.deleteTopic(name, ref, deadline)
		}
		result := kmsg.DeleteTopicsResponseTopic{Topic: t.Topic, TopicID: t.TopicID, ErrorCode: codeOf(err)}
		if err == nil {
			result.Topic = &name
		} else if !ref.hasID() || result.ErrorCode != codeTopicAuthorizationFailed {
			result.ErrorMessage = messageOf(err)
		}
		resp.Topics = append(resp.Topics, result)
	}
	return resp
}

// deleteTopic deletes a super stream or a single stream, with its messages.
func (c *conn) deleteTopic(name string, ref topicRef, deadline time.Time) error {
	t, err := c.findTopicToChange(name, deadline, func(d broker.DryRun, _ broker.Topic) {
		d.SuperStream(name, c.session.KnownPartitions(name))
	})
	if err = ref.verify(t, err); err == nil {
		_, err = awaitLeader(c.ctx, func(done func(int, error)) { c.session.DeleteTopic(t, done) })
		err = ref.verify(t, err)
	}
	if err != nil && codeOf(err) != codeUnknownTopicOrPartition { // early versions have no field for the reason
		c.warnOnce("topic cannot be deleted", "topic", truncate(name, maxTopicName), "err", err)
	}
	return err
}
