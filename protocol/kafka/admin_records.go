package kafka

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
)

const (
	// highWatermark is the offset with which DeleteRecords asks to delete all records.
	highWatermark = -1
	// concurrentTrims is how many partitions of a request are trimmed at once, so that they share fsyncs.
	concurrentTrims = 64
	// The timeout of a request is kept within these bounds.
	minTrimTimeout, maxTrimTimeout = 5 * time.Second, 5 * time.Minute
)

// deleteRecords needs the configure permission, because it destroys data as DeleteTopics does.
func (c *conn) deleteRecords(r *kmsg.DeleteRecordsRequest) *kmsg.DeleteRecordsResponse {
	timeout := min(max(time.Duration(r.TimeoutMillis)*time.Millisecond, minTrimTimeout), maxTrimTimeout)
	ctx, cancel := context.WithTimeout(c.ctx, timeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	defer c.session.EndPreauthorization()
	type lookup struct {
		topic broker.Topic
		err   error
		// deleted counts offsets, which is more than the records of a compacted or transactional topic.
		deleted *atomic.Uint64
	}
	resp, found := kmsg.NewPtrDeleteRecordsResponse(), map[string]lookup{}
	var trims sync.WaitGroup
	slots := make(chan struct{}, concurrentTrims)
	for _, t := range r.Topics {
		l, known := found[t.Topic]
		if !known {
			l.topic, l.err = c.findTopicToChange(t.Topic, deadline, nil)
			l.deleted = new(atomic.Uint64)
			found[t.Topic] = l
		}
		results := make([]kmsg.DeleteRecordsResponseTopicPartition, len(t.Partitions))
		resp.Topics = append(resp.Topics, kmsg.DeleteRecordsResponseTopic{Topic: t.Topic, Partitions: results})
		for i, p := range t.Partitions {
			result := &results[i]
			result.Partition, result.LowWatermark = p.Partition, -1
			switch {
			case l.err != nil:
				result.ErrorCode = codeOf(l.err)
			case streamAt(l.topic.Partitions, p.Partition) == nil:
				result.ErrorCode = codeUnknownTopicOrPartition
			case !allowsDeletion(l.topic.Partitions[p.Partition]):
				result.ErrorCode = codePolicyViolation
			case p.Offset < highWatermark:
				result.ErrorCode = codeOffsetOutOfRange
			default:
				slots <- struct{}{}
				trims.Go(func() { // exits when ctx ends at the latest
					defer func() { <-slots }()
					start, deleted, err := trim(ctx, l.topic.Partitions[p.Partition], p.Offset)
					if result.ErrorCode = codeOf(err); err == nil {
						result.LowWatermark = int64(start)
						l.deleted.Add(deleted)
					}
				})
			}
		}
	}
	trims.Wait()
	for name, l := range found {
		if n := l.deleted.Load(); n > 0 {
			c.session.Audit(broker.MessagesDiscarded, name, int(n))
		}
	}
	return resp
}

func allowsDeletion(st *broker.Stream) bool {
	rules := st.TopicRules()
	return rules == nil || rules.AllowsDeletion
}

// trim deletes the records below offset from a stream that this node leads. It returns the new start, and how far the
// start has moved.
func trim(ctx context.Context, st *broker.Stream, offset int64) (start, deleted uint64, err error) {
	if err := ctx.Err(); err != nil {
		return 0, 0, err
	}
	leader, err := st.ConnectLocal(ctx, trimEvents{})
	if err != nil {
		return 0, 0, err
	}
	defer leader.Close()
	bounds, err := awaitLeader(ctx, func(done func(stream.Answer, error)) { leader.Query(stream.Query{}, done) })
	if err != nil {
		return 0, 0, err
	}
	before := uint64(offset)
	if offset == highWatermark {
		before = bounds.End
	}
	start, err = awaitLeader(ctx, func(done func(uint64, error)) { leader.DeleteBefore(before, done) })
	return start, start - min(start, bounds.Start), err
}

// trimEvents ignores the events of a session, whose pending operations fail when it ends.
type trimEvents struct{}

func (trimEvents) SetActive(uint64, bool) {}
func (trimEvents) Ended(error)            {}
