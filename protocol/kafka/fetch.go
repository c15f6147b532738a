package kafka

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/kafka/recordset"
)

const (
	// maxFetchBytes limits the records of a response, apart from a larger first batch. tightFetchBytes
	// replaces it while the node's budget for unread output is exhausted.
	maxFetchBytes   = 8 << 20
	tightFetchBytes = 64 << 10
	// maxFetchMinBytes limits min_bytes, and with it the memory that a waiting request holds.
	maxFetchMinBytes = 1 << 20
	maxFetchWait     = time.Minute
	// scanTimeout is how long one pass over the partitions waits for the archive. A download continues
	// afterwards, and a later pass gets its result.
	scanTimeout = 20 * time.Millisecond
	// maxScanTime ends a pass that has records. On a slow node, many small pages can take longer than the client waits,
	// and it would repeat the request forever.
	maxScanTime = 250 * time.Millisecond
	// maxSparsePages limits how often a request reads on after a page with gaps. Aborted records take time to read,
	// but do not fill the response.
	maxSparsePages = 64

	firstFetchByID = 13 // the version from which a request has topic IDs instead of names
)

// pageBuffers holds the *[]byte into which pages are read.
var pageBuffers = sync.Pool{New: func() any { return new([]byte) }}

// fetchedPartition is the state of one partition of a Fetch request.
type fetchedPartition struct {
	*partition // nil if it could not be opened
	index      int32
	code       int16
	offset     int64           // where the next read starts
	sent       int64           // where the client continues after the pieces; below offset if a gap follows them
	limit      int             // how many more bytes it may get
	full       bool            // more messages are available than the response can take
	changed    <-chan struct{} // see stream.Store.Changed; nil unless the last read has reached the end
	start, end int64           // the bounds that the response reports
	pieces     []piece
	size       int
	records    uint64
}

// fetcher is the state of one Fetch request.
type fetcher struct {
	c *conn
	*fetchResponse
	size, limit int
	scanStart   time.Time // see maxScanTime
	sparsePages int       // see maxSparsePages
	gapBytes    int       // the size of a marker, once a partition has ended with a gap
	ready       bool      // a partition has an error or is full, so the response must not wait
	slow        bool      // the last pass has left a read unfinished
	undecided   bool      // the authorization backend has not responded in time
}

// fetch waits until the partitions have enough messages.
func (c *conn) fetch(r *kmsg.FetchRequest) *fetchResponse {
	f := fetcher{c: c, fetchResponse: &fetchResponse{request: r}, limit: min(int(r.MaxBytes), maxFetchBytes)}
	// The server never creates a session, and the epochs 0 and -1 do not continue one.
	if r.ForgottenTopics = nil; r.SessionID != 0 && r.SessionEpoch > 0 {
		f.ErrorCode, r.Topics = codeFetchSessionIDNotFound, nil
		c.srv.countError(kmsg.Fetch, f.ErrorCode)
		return f.fetchResponse
	}
	if c.srv.opt.Broker.Budgets.Output.Exhausted() {
		f.limit = min(f.limit, tightFetchBytes)
	}
	if c.archive == nil {
		c.archive = archive.NewPoller(c.ctx)
	}
	if c.partitions.begin(); r.Version >= firstFetchByID {
		f.nameTopics()
	}
	deadline := c.partitions.now.Add(min(time.Duration(r.MaxWaitMillis)*time.Millisecond, maxFetchWait))
	defer c.session.EndPreauthorization()
	f.authorize(deadline)
	f.open()
	enough := min(int(r.MinBytes), maxFetchMinBytes)
	for len(f.partitions) > 0 {
		f.scan()
		if f.ready || f.size+f.gapBytes >= enough || c.ctx.Err() != nil || !time.Now().Before(deadline) ||
			!f.slow && !f.wait(deadline) {
			break
		}
		f.authorize(deadline)
	}
	f.addGaps()
	f.count()
	return f.fetchResponse
}

// nameTopics sets the name of each topic whose ID is known.
func (f *fetcher) nameTopics() {
	names := f.c.partitions.names
	for i := range f.request.Topics {
		t := &f.request.Topics[i]
		id := metadataID(t.TopicID)
		if t.Topic = names[id]; t.Topic != "" {
			continue
		}
		if t.Topic = f.c.session.TopicName(id); t.Topic != "" {
			names[id] = t.Topic
		}
	}
}

// openPartition returns nil if the permission is not known yet.
func (f *fetcher) openPartition(t *kmsg.FetchRequestTopic, index int32) (p *partition, err error) {
	byID := f.request.Version >= firstFetchByID
	switch {
	case len(f.partitions) >= maxDataPartitions:
		return nil, errPartitionLimit
	case byID && t.Topic == "":
		return nil, errUnknownTopicID
	case f.undecided:
		p = f.c.readyPartition(t.Topic, index, broker.Read)
	default:
		p, err = f.c.openPartition(t.Topic, index, broker.Read)
	}
	if byID && f.c.partitions.topics[t.Topic].id != t.TopicID { // the lookup may have found a new topic of that name
		return nil, errUnknownTopicID
	}
	return p, err
}

// open finds the partitions of the request.
func (f *fetcher) open() {
	n := 0
	for _, t := range f.request.Topics {
		n += len(t.Partitions)
	}
	f.partitions = make([]fetchedPartition, 0, n)
	for _, t := range f.request.Topics {
		for _, asked := range t.Partitions {
			p := fetchedPartition{index: asked.Partition, offset: asked.FetchOffset, sent: asked.FetchOffset,
				limit: int(asked.PartitionMaxBytes), start: -1, end: -1}
			var err error
			if p.partition, err = f.openPartition(&t, asked.Partition); err != nil {
				f.fail(&p, err)
			} else if p.partition == nil {
				p.withhold()
			} else {
				f.c.partitions.usage.noteFetch(p.partition, p.offset, f.c.partitions.now)
			}
			f.partitions = append(f.partitions, p)
		}
	}
}

// fail ends the reading of a partition. If it has records already, the client gets those, and meets the
// error with its next request.
func (f *fetcher) fail(p *fetchedPartition, err error) {
	if f.ready, p.full = true, true; p.size > 0 && codeOf(err) != codeTopicAuthorizationFailed {
		return
	}
	p.code, p.start, p.end, p.pieces, p.size, p.records = codeOf(err), -1, -1, nil, 0, 0
	if p.code == codeKafkaStorageError && f.request.Version < 6 { // such a client does not know that code
		p.code = codeNotLeaderOrFollower
	}
}

// withhold responds for a partition whose permission is not known: with no records, no bounds and no error, so the
// client asks again.
func (p *fetchedPartition) withhold() {
	*p = fetchedPartition{index: p.index, full: true, start: -1, end: -1}
}

// scan reads what the partitions have now.
func (f *fetcher) scan() {
	f.checkOffsets()
	ctx, cancel := context.WithTimeout(f.c.archive.Context(), scanTimeout)
	defer cancel()
	buf := pageBuffers.Get().(*[]byte)
	defer pageBuffers.Put(buf)
	var order []int
	if f.c.shuffleFetch { // otherwise the last partitions might never get their turn
		order = rand.Perm(len(f.partitions))
	}
	f.slow, f.c.shuffleFetch, f.scanStart = false, false, time.Now()
	for i := range f.partitions {
		if order != nil {
			i = order[i]
		}
		if p := &f.partitions[i]; !p.full && !p.isWaiting() {
			if err := f.read(ctx, p, buf); err != nil {
				f.fail(p, err)
			}
			f.c.archive.Postpone()
		}
	}
}

// isWaiting reports whether the partition has not changed since a read reached its end.
func (p *fetchedPartition) isWaiting() bool { return p.changed != nil && !frontend.IsDone(p.changed) }

// checkOffsets fails the partitions that may no longer be read, and those whose offset is out of range.
// Clients reset their position after that error, so the leader confirms it first.
func (f *fetcher) checkOffsets() {
	var doubts map[*fetchedPartition]*query
	for i := range f.partitions {
		p := &f.partitions[i]
		if p.code != codeNone || p.partition == nil {
			continue
		}
		var denial error
		if !f.undecided {
			denial = p.stream.CheckAccess(broker.Read)
		} else if !p.stream.IsGranted(broker.Read) {
			p.full = true // it keeps the records that were read with the permission
			continue
		}
		if denial != nil {
			f.fail(p, denial)
		} else if frontend.IsDone(p.stream.Deleted()) {
			f.fail(p, stream.ErrDeleted)
		} else if p.ended.Load() {
			f.fail(p, stream.ErrUnavailable)
		}
		if p.full || p.isWaiting() {
			continue
		}
		if p.readBounds(); p.offset < p.start || p.offset > p.end {
			if doubts == nil {
				doubts = map[*fetchedPartition]*query{}
			}
			doubts[p] = p.ask(stream.QueryBounds)
		}
	}
	if doubts == nil {
		return
	}
	ctx, cancel := context.WithTimeout(f.c.ctx, leaderTimeout)
	defer cancel()
	for p, q := range doubts {
		if a, err := q.wait(ctx); err != nil {
			f.fail(p, err)
		} else if p.offset < int64(a.Start) || p.offset > int64(a.End) {
			f.fail(p, stream.ErrOutOfRange)
		} else {
			p.start, p.end = int64(a.Start), int64(a.End)
		}
	}
}

// readBounds includes the messages that are not committed yet. An unreplicated stream commits those of AMQP
// publishers only once a reader waits for them, although they may have been confirmed long before.
func (p *fetchedPartition) readBounds() {
	status := p.leader.Store().Status()
	p.start, p.end = int64(status.Start), int64(max(status.End, status.Start))
}

// stable returns the last stable offset that the response reports.
func (p *fetchedPartition) stable() int64 {
	if p.end < 0 {
		return -1
	}
	return int64(p.leader.Store().Decided(uint64(p.end)))
}

// read adds pages of a partition to the response, until it reaches the end or a limit.
func (f *fetcher) read(ctx context.Context, p *fetchedPartition, buf *[]byte) (err error) {
	store, visible := p.leader.Store(), p.visible(f.request.IsolationLevel)
	for last, sparse := 0, false; ; {
		if p.changed, err = visible.Changed(uint64(p.offset)); p.changed != nil || err != nil {
			if f.needsGap(p) {
				f.gapBytes = records.MarkerSize
			}
			return err
		}
		if sparse {
			f.sparsePages++
		}
		if sparse && f.sparsePages > maxSparsePages || f.size > 0 && time.Since(f.scanStart) > maxScanTime {
			f.c.shuffleFetch = true
			f.markFull(p)
			return nil
		}
		// A page is read whole. If it is unlikely to fit, the next request would have to read it again.
		limit := min(p.limit, f.limit-f.size)
		if f.size > 0 && limit <= last {
			f.markFull(p)
			return nil
		}
		page, err := visible.Next(ctx, uint64(p.offset), buf)
		switch {
		case errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil:
			f.slow, f.c.shuffleFetch = true, true
			return nil
		case err != nil && p.size > 0 && errors.As(err, new(stream.DamageError)):
			f.markFull(p) // an error would discard the records before the damage
			return nil
		case err != nil:
			return f.c.readError(p.partition, err)
		case int64(page.Offset) > p.offset && int64(store.Status().Start) > p.offset:
			f.slow = true // retention has overtaken the consumer, which the next pass confirms
			return nil
		case int64(page.Offset) > p.offset:
			return f.c.readError(p.partition, fmt.Errorf("offset %d is missing", p.offset))
		}
		p.end = max(p.end, int64(page.End))
		space := f.reserve(&f.c.srv.buffers, min(len(page.Data), max(limit, 0)))
		data, added := recordset.Append(space, page, uint64(p.offset), limit)
		fits := len(data) <= limit || f.size == 0 // only the first batch of a response may exceed the limits
		if fits && added.Next >= page.End {
			f.c.archive.Consumed()
		}
		if !fits {
			f.c.shuffleFetch = true
			f.markFull(p)
			return nil
		}
		if len(data) > 0 {
			p.pieces, p.sent = append(p.pieces, f.keep(space, data)), int64(added.End)
		}
		sparse = added.Records < added.Next-uint64(p.offset)
		p.records, p.offset = p.records+added.Records, int64(added.Next)
		last, p.size, p.limit, f.size = len(data), p.size+len(data), p.limit-len(data), f.size+len(data)
		if added.Next < page.End {
			f.markFull(p)
			return nil
		}
	}
}

// needsGap reports whether the client must be moved past the offsets that no record follows.
func (f *fetcher) needsGap(p *fetchedPartition) bool {
	return p.sent < p.offset && recordset.CanPass(uint64(p.offset-p.sent), f.request.Version)
}

// addGaps moves the client past each gap that no record of the response follows.
func (f *fetcher) addGaps() {
	const size = records.MarkerSize
	for i := range f.partitions {
		p := &f.partitions[i]
		if p.code == codeNone && f.needsGap(p) && (f.size == 0 || size <= min(p.limit, f.limit-f.size)) {
			space := f.reserve(&f.c.srv.buffers, size)
			data := recordset.AppendGap(space, uint64(p.sent), uint64(p.offset), f.request.Version, p.size == 0)
			p.pieces = append(p.pieces, f.keep(space, data))
			p.sent, p.size, f.size = p.offset, p.size+len(data), f.size+len(data)
		}
	}
}

// markFull records that a partition has messages that do not fit.
func (f *fetcher) markFull(p *fetchedPartition) {
	p.full, f.ready = true, true
	f.c.shuffleFetch = f.c.shuffleFetch || f.limit-f.size < p.limit
}

// wait returns true when a partition may have changed, and false at the deadline.
func (f *fetcher) wait(deadline time.Time) bool {
	ctx, cancel := context.WithDeadline(f.c.ctx, deadline)
	defer cancel()
	cases := make([]reflect.SelectCase, 0, 2+len(f.partitions))
	add := func(ch <-chan struct{}) {
		cases = append(cases, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(ch)})
	}
	add(ctx.Done())
	add(f.c.partitions.ended)
	for i := range f.partitions {
		add(f.partitions[i].changed)
	}
	chosen, _, _ := reflect.Select(cases)
	return chosen > 0
}

// count adds the response to the statistics of the node and of its streams.
func (f *fetcher) count() {
	for i := range f.partitions {
		p := &f.partitions[i]
		if f.c.srv.countError(kmsg.Fetch, p.code); p.size > 0 {
			p.stream.CountRead(broker.ProtocolKafka, p.records)
			p.position.Store(p.sent)
		}
	}
}
