package kafka

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/kafka/recordset"
)

// The timestamps that have a special meaning.
const (
	latestTimestamp         = -1
	earliestTimestamp       = -2
	maxTimestamp            = -3 // from version 7
	earliestLocalTimestamp  = -4 // from version 8
	latestArchivedTimestamp = -5 // from version 9
)

// lowestTimestamp returns the last of those values that a version knows.
func lowestTimestamp(version int16) int64 { return earliestTimestamp - max(int64(version)-6, 0) }

const (
	// searchTimeout limits a ListOffsets request. It is below the request timeouts of most clients.
	searchTimeout = 25 * time.Second
	// parallelSearches limits the partitions that a request reads at a time. It matches the download limit.
	parallelSearches = 8
)

// offsetLookup is the part of a ListOffsets request for one partition.
type offsetLookup struct {
	*partition
	query     *query
	timestamp int64
	result    *kmsg.ListOffsetsResponseTopicPartition
	readErr   error
}

func (c *conn) listOffsets(r *kmsg.ListOffsetsRequest) *kmsg.ListOffsetsResponse {
	var lookups []offsetLookup
	c.partitions.begin()
	resp := &kmsg.ListOffsetsResponse{Topics: make([]kmsg.ListOffsetsResponseTopic, len(r.Topics))}
	for i, t := range r.Topics {
		results := make([]kmsg.ListOffsetsResponseTopicPartition, len(t.Partitions))
		resp.Topics[i].Topic, resp.Topics[i].Partitions = t.Topic, results
		for j, asked := range t.Partitions {
			p, err := c.openPartition(t.Topic, asked.Partition, broker.Read)
			if codeOf(err) == codeTopicAuthorizationFailed { // as in Kafka, a producer may ask too
				p, err = c.openPartition(t.Topic, asked.Partition, broker.Write)
			}
			switch {
			case err != nil:
			case asked.Timestamp < lowestTimestamp(r.Version):
				err = errorf(codeUnsupportedVersion, "the timestamp belongs to a later version of ListOffsets")
			case len(lookups) == maxDataPartitions:
				err = errPartitionLimit
			default:
				lookups = append(lookups, offsetLookup{partition: p, query: p.ask(queryFor(asked.Timestamp)),
					timestamp: asked.Timestamp, result: &results[j]})
			}
			results[j] = kmsg.ListOffsetsResponseTopicPartition{Partition: asked.Partition, ErrorCode: codeOf(err),
				Timestamp: -1, Offset: -1, LeaderEpoch: -1}
		}
	}
	c.completeLookups(lookups, r.IsolationLevel)
	return resp
}

// completeLookups waits for the queries, and sets the results.
func (c *conn) completeLookups(lookups []offsetLookup, isolation int8) {
	ctx, cancel := context.WithTimeout(c.ctx, searchTimeout)
	defer cancel()
	var searches sync.WaitGroup
	slots := make(chan struct{}, parallelSearches)
	for i := range lookups {
		l := &lookups[i]
		a, err := l.query.wait(ctx)
		if isolation == readCommitted {
			a.End = l.leader.Store().Decided(a.End)
		}
		switch {
		case err != nil:
			l.result.ErrorCode = codeOf(err)
		case l.timestamp == latestTimestamp:
			l.result.Offset = int64(a.End)
		case l.timestamp == earliestTimestamp:
			l.result.Offset = int64(a.Start)
		case l.timestamp == earliestLocalTimestamp:
			l.result.Offset = int64(max(a.Start, l.leader.Store().Status().LocalStart))
		case l.timestamp == latestArchivedTimestamp:
			status, _ := c.srv.opt.Broker.Archives.Node().Stream(l.stream.ID())
			l.result.Offset = int64(status.ArchivedEnd) - 1
		default:
			slots <- struct{}{}
			searches.Go(func() {
				l.search(ctx, a)
				<-slots
			})
		}
	}
	searches.Wait()
	for _, l := range lookups {
		if l.readErr != nil {
			l.result.ErrorCode = codeOf(c.readError(l.partition, l.readErr))
		}
	}
}

func (l *offsetLookup) search(ctx context.Context, a stream.Answer) {
	if l.timestamp == maxTimestamp {
		l.result.Offset, l.result.Timestamp, l.readErr = findMaxTime(ctx, l.leader, a.End)
	} else {
		l.result.Offset, l.result.Timestamp, l.readErr = findTime(ctx, l.leader, a, l.timestamp)
	}
}

// queryFor returns the query that answers a timestamp. The earliest offset needs no commit: a stale one
// skips no record, and retention can outdate it anyway. A new group asks for it in every partition, and the
// members' heartbeats wait behind those requests.
func queryFor(timestamp int64) stream.QueryKind {
	if timestamp == earliestTimestamp {
		return stream.QueryProgress
	}
	return stream.QueryTimestampLead
}

// findTime returns the first record whose timestamp is at least ms, or -1 for both results. a is the
// answer to stream.QueryTimestampLead.
func findTime(
	ctx context.Context, leader stream.LocalLeader, a stream.Answer, ms int64,
) (offset, timestamp int64, err error) {
	s, err := newTimeSearch(ctx, leader, a, ms)
	buf, store := pageBuffers.Get().(*[]byte), leader.Store()
	defer pageBuffers.Put(buf)
	// Retention can advance during the search, and a page can begin before the start offset.
	for err == nil && s.skip(store.Status().Start) < a.End {
		var page stream.Page
		if page, err = (stream.Uncommitted{Store: store}).Next(ctx, s.next, buf); err != nil {
			break
		}
		if at, timestamp, found := recordset.FindTime(page.Before(a.End), s.next, ms); found {
			return int64(at), timestamp, nil
		}
		s.next, err = page.End, ctx.Err()
	}
	return -1, -1, err
}

// timeSearch knows which offsets can have a timestamp of at least ms.
type timeSearch struct {
	ms   int64
	next uint64 // no earlier offset can
	// Below arrived, only the records in spans can.
	arrived uint64
	spans   []stream.TimeSpan
}

func newTimeSearch(
	ctx context.Context, leader stream.LocalLeader, a stream.Answer, ms int64,
) (s timeSearch, err error) {
	if err = ctx.Err(); err != nil { // the earlier searches of the request have used up its time
		return s, err
	}
	lead := int64(min(a.Value, math.MaxInt64))
	if s.arrived, err = leader.Store().OffsetAtTime(ctx, ms-min(lead, stream.MaxTimelyLead)); err != nil {
		return s, err
	}
	if s.ms, s.next = ms, s.arrived; lead > stream.MaxTimelyLead {
		if s.next, err = leader.Store().OffsetAtTime(ctx, ms-lead); err != nil {
			return s, err
		}
	}
	s.spans, err = leader.TimeSpans()
	return s, err
}

// skip advances next to the first offset from start on that must be read, and returns it.
func (s *timeSearch) skip(start uint64) uint64 {
	for s.next = max(s.next, start); len(s.spans) > 0; s.spans = s.spans[1:] {
		span := s.spans[0]
		s.next = max(s.next, min(s.arrived, span.Offset))
		if s.next < span.Offset || s.next < span.End && span.MaxTimestamp >= s.ms {
			return s.next
		}
		s.next = max(s.next, span.End)
	}
	s.next = max(s.next, s.arrived)
	return s.next
}
