package link

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	client10 "github.com/leveretmq/leveret/protocol/amqp10proto/client"
)

const (
	streamOffset = "x-stream-offset"
	// positionInterval is how often a shovel from a stream stores its position.
	positionInterval = 5 * time.Second
	// verifyWait is how long a shovel waits for the check of its position before it starts reading there.
	verifyWait = time.Second
	// sampleWait is how long a stream that has just delivered its last chunk may take to deliver a message of it.
	// It exceeds the default heartbeat timeouts, so that a lost connection does not pass for a shorter stream.
	sampleWait = 30 * time.Second
	// intervalMargin covers the time that an interval may take to reach the source: basic.qos and basic.consume.
	intervalMargin = 2 * callTimeout
)

// errRepositioned makes a shovel connect again immediately.
var errRepositioned = errors.New("the shovel's position in its source has changed")

// streamReader tracks the position of a shovel whose source may be a stream. A stream keeps no position for its
// consumers, so without it every reconnect would repeat or skip messages.
//
// AMQP does not tell the type of a queue. A source counts as a stream until it delivers a message without an offset, or
// refuses to start at one.
//
// Nor does AMQP tell that a stream was deleted and declared again, which resets its offsets. A shovel that resumes
// makes two checks. checkSample needs no clock, and checkTime also notices a new stream that has the same messages.
type streamReader struct {
	r          *runner
	configured any  // the consumer argument x-stream-offset, or nil
	offset     any  // what the current connection sends instead; see resolveOffset
	refused    bool // the source has refused an offset, so the offsets in its messages are mere headers

	mu       sync.Mutex // guards the following fields
	position broker.StreamPosition
	movedAt  int64 // when the current connection last set position.Next, in seconds since 1970, or 0
	newest   item  // the last delivery, until save makes it the sample; its size is 0 if there is none
	// These are set when the check has passed on the current connection. Until then its evidence must not be replaced.
	timeChecked, sampleChecked bool
}

// newStreamReader returns nil if the shovel's definition rules out a stream.
func newStreamReader(r *runner) *streamReader {
	s := r.def.shovel
	if !s.tracksPosition() {
		return nil
	}
	configured, _ := s.consumerArgs.Get(streamOffset)
	source := s.streamSource()
	return &streamReader{r: r, configured: configured, position: broker.StreamPosition{Source: source, Next: -1}}
}

func (s *shovel) tracksPosition() bool {
	configured, _ := s.consumerArgs.Get(streamOffset)
	_, hasPriority := s.consumerArgs.Get("x-priority")
	return configured != nil || !hasPriority && !s.source.hasExchange && s.deleteAfter != deleteQueueLength
}

// streamSource returns broker.StreamPosition.Source.
func (s *shovel) streamSource() string {
	u, name := s.source.uris[0], s.source.queue
	if s.source.amqp10 != nil {
		name = u.Query("hostname") + s.source.amqp10.Address
	}
	return digest(u.VHost, u.Host, name, message.Terms(s.consumerArgs))
}

// mayRead returns false for a local queue that is not a stream.
func (s *streamReader) mayRead(source *endpoint, queue string) bool {
	return !source.local || s.configured != nil ||
		s.r.m.store.QueueHost(meta.Name{VHost: source.uri.VHost, Name: queue}).Stream
}

// update calls change with mu held, and returns the position.
func (s *streamReader) update(change func(*broker.StreamPosition)) broker.StreamPosition {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.position)
	if p := &s.position; p.Seen > 0 {
		s.r.status.change(func(st *Status) {
			st.CountsStream, st.StreamCopied, st.StreamSkipped = true, max(p.Next-p.First-p.Skipped, 0), p.Skipped
			st.StreamNext = p.Next
		})
	}
	return s.position
}

// forgetIfDeleted resets the offset if err says that the stream does not exist.
func (s *streamReader) forgetIfDeleted(ctx context.Context, err error) {
	if isMissing(err) {
		s.update(func(p *broker.StreamPosition) {
			if p.Next, p.Sample = -1, (broker.StreamSample{}); s.isRelative() && p.Started != 0 {
				p.Next = 0 // all messages of the next stream are new
			}
		})
		s.save(ctx)
	}
}

// isRelative reports whether the configured offset refers to the end of the stream.
func (s *streamReader) isRelative() bool {
	return s.configured == nil || s.configured == "next" || s.configured == "last"
}

func (s *streamReader) stored() broker.StreamPosition {
	if s.r.def.Kind == StaticShovel {
		return s.r.m.store.StaticPosition(digest(s.r.def.Name))
	}
	return s.r.m.store.Record(s.r.def.parameter).Position
}

// start returns where the next connection starts reading, or nil. It adopts the position that an earlier owner has
// stored, unless this one has started reading.
func (s *streamReader) start() any {
	stored := s.stored()
	from := s.update(func(p *broker.StreamPosition) {
		if s.movedAt, s.newest = 0, (item{}); p.Started == 0 && stored.Source == p.Source {
			*p = stored
		}
	})
	switch s.offset = s.configured; {
	case from.Started == 0, from.NoStream:
	case from.Next >= 0:
		s.offset = from.Next
	case s.isRelative(): // that would skip what was published in the meantime
		s.offset = time.Unix(from.Started, 0)
	}
	return s.offset
}

// resolveOffset returns the value of x-stream-offset to send now. A time.Time of this node's clock becomes an interval,
// which the source subtracts from its own clock, so the clocks need not agree.
func resolveOffset(offset any) any {
	if t, ok := offset.(time.Time); ok {
		return fmt.Sprintf("%ds", (max(time.Since(t), 0)+intervalMargin)/time.Second)
	}
	return offset
}

// atOffset returns a target that starts reading at offset. Only AMQP 1.0 needs that when it connects.
func (t target) atOffset(offset any) target {
	t.offset = offset
	return t
}

// amqp10Link returns the link to attach now.
func (t target) amqp10Link() client10.Link {
	l := *t.amqp10
	switch v := resolveOffset(t.offset).(type) {
	case int64:
		l.StreamOffset = amqp10.AppendUlong(nil, uint64(v))
	case string:
		l.StreamOffset = amqp10.AppendString(nil, v)
	case message.Timestamp:
		l.StreamOffset = amqp10.AppendTimestamp(nil, int64(v)*1000)
	}
	return l
}

// save stores the position. An error is harmless: the next owner starts earlier, and repeats messages.
func (s *streamReader) save(ctx context.Context) {
	p := s.update(func(p *broker.StreamPosition) {
		if s.sampleChecked && s.newest.size > 0 {
			p.Sample, s.newest = s.sample(&s.newest), item{}
		}
		if s.timeChecked && s.movedAt != 0 {
			p.Checked = min(s.movedAt+1, time.Now().Unix())
		}
	})
	switch store, d := s.r.m.store, s.r.def; {
	case p.Started == 0, p == s.stored():
	case d.Kind == DynamicShovel:
		_ = store.UpdateRecord(ctx, d.parameter.ParameterName, func(r *broker.LinkRecord) { r.Position = p })
	case s.isRelative(): // any other static shovel replays its stream at each start, as in RabbitMQ
		_ = store.SaveStaticPosition(ctx, digest(d.Name), p)
	}
}

// forward runs the pump from the position that start has returned.
func (s *streamReader) forward(ctx context.Context, p *pump, consume *wire.BasicConsume) error {
	if s.offset != nil {
		consume.Arguments = append(slices.DeleteFunc(slices.Clone(consume.Arguments),
			func(f message.Field) bool { return f.Name == streamOffset }),
			message.Field{Name: streamOffset, Value: resolveOffset(s.offset)})
		_, p.startsAtEnd = s.offset.(time.Time)
	}
	s.track(p)
	err := alongside(ctx, func(ctx context.Context) error {
		for s.save(ctx); clocks.Sleep(positionInterval, ctx.Done()); {
			s.save(ctx)
		}
		return nil
	}, func(ctx context.Context) error { return s.verifyAndForward(ctx, p, consume) })
	if s.dropsOffset(err) {
		err = errRepositioned
	}
	if ctx.Err() != nil { // timestamps have whole seconds, so the next owner would repeat the messages of this second
		clocks.Sleep(min(time.Until(time.Unix(s.movedAt+1, 0)), time.Second), s.r.abort.Done())
	}
	saveCtx, cancel := context.WithTimeout(s.r.abort, time.Second)
	defer cancel()
	s.save(saveCtx)
	return err
}

// dropsOffset reports whether err refuses an offset that the user has not configured, and then forgets the position.
// Over AMQP 1.0, Leveret refuses it in the attach.
func (s *streamReader) dropsOffset(err error) bool {
	if s.configured != nil || s.offset == nil || err == nil ||
		!isRefusalOf(err, streamOffset) && !strings.Contains(err.Error(), "is not a stream") {
		return false
	}
	s.refused = true
	s.update(func(p *broker.StreamPosition) { p.NoStream, p.Next = true, -1 })
	return true
}

// rewind is the result of a check that has failed: the offset at which the shovel must resume.
type rewind int64

func (rewind) Error() string { return "the stream may have been declared again" }

// verifyAndForward runs the pump, and ends it with errRepositioned if the position turns out to be wrong. The checks
// may have no result until the stream has a new message, so the pump cannot wait for them.
func (s *streamReader) verifyAndForward(ctx context.Context, p *pump, consume *wire.BasicConsume) error {
	from := s.update(func(p *broker.StreamPosition) { s.timeChecked, s.sampleChecked = p.Next <= 0, p.Next <= 0 })
	if from.Next <= 0 {
		return p.forward(ctx, consume, nil)
	}
	if err := p.awaitDestination(ctx, consume.Queue); err != nil { // the checks would be outdated after that wait
		return err
	}
	probe, passed := streamProbe{s, p.source.uri, *consume, from}, make(chan struct{})
	task := func(check func(context.Context) error, checked *bool) func(context.Context) error {
		return func(ctx context.Context) error {
			err := check(ctx)
			s.update(func(*broker.StreamPosition) {
				if *checked = err == nil; s.timeChecked && s.sampleChecked {
					close(passed)
				}
			})
			return inStep(atSource, err)
		}
	}
	err := alongside(ctx, task(probe.checkSample, &s.sampleChecked), func(ctx context.Context) error {
		return alongside(ctx, task(probe.checkTime, &s.timeChecked), func(ctx context.Context) error {
			select {
			case <-passed:
			case <-time.After(verifyWait):
			case <-ctx.Done():
				return ctx.Err()
			}
			return p.forward(ctx, consume, nil)
		})
	})
	to, failed := errors.AsType[rewind](err)
	if !failed {
		return err
	}
	s.r.logger.Info("shovel resumes before its stored offset, because "+to.Error(),
		"offset", int64(to), "stored", from.Next)
	s.update(func(p *broker.StreamPosition) { p.Next = int64(to) })
	s.r.unsettled.forwarded = nil
	return errRepositioned
}

func (s *streamReader) protocols() string {
	return s.r.def.shovel.source.protocol + " " + s.r.def.shovel.dest.protocol
}

// sample describes an item that has not been rewritten.
func (s *streamReader) sample(it *item) broker.StreamSample {
	f := it.fingerprint()
	return broker.StreamSample{Offset: it.offset(), Digest: hex.EncodeToString(f[:]), Protocols: s.protocols()}
}

// streamProbe checks a position with consumers of its own.
type streamProbe struct {
	s       *streamReader
	uri     client.URI
	consume wire.BasicConsume
	from    broker.StreamPosition
}

// checkTime fails if a message that was published since the shovel last read precedes the position.
func (p streamProbe) checkTime(ctx context.Context) error {
	if p.from.Checked == 0 {
		return nil
	}
	first, err := p.read(ctx, message.Timestamp(p.from.Checked), 0)
	if err == nil && first.Offset >= 0 && first.Offset < p.from.Next {
		return rewind(first.Offset)
	}
	return err
}

// checkSample fails unless the stream still has the sample. If retention has removed it, the older messages are gone
// too, so resuming at offset 0 does not repeat them.
func (p streamProbe) checkSample(ctx context.Context) error {
	want := p.from.Sample
	if want.Protocols != p.s.protocols() || want.Offset < 0 {
		return nil
	}
	got, err := p.read(ctx, "last", 0)
	switch {
	case err != nil:
	case got.Offset > want.Offset:
		got, err = p.read(ctx, want.Offset, 0)
	case got.Offset < want.Offset: // only silence tells that an offset is beyond the end
		got, err = p.read(ctx, want.Offset, sampleWait)
	}
	if err == nil && got.Offset > want.Offset {
		// If older messages remain, compaction has removed the sample, and only checkTime can judge the position.
		if first, err := p.read(ctx, "first", 0); err != nil || first.Offset < want.Offset {
			return err
		}
	}
	if err == nil && got != want {
		return rewind(0)
	}
	return err
}

// read waits for the first message at an offset. If timeout is not 0, it returns a zero sample after that time.
func (p streamProbe) read(ctx context.Context, offset any, timeout time.Duration) (none broker.StreamSample, _ error) {
	e, err := p.s.r.open(ctx, p.s.r.def.shovel.source.atOffset(offset), p.uri, newSignal())
	if err != nil {
		return none, err
	}
	defer e.close()
	p.consume.Arguments = message.Table{{Name: streamOffset, Value: offset}}
	got := mail{err: e.consume(ctx, &p.consume, 1)}
	var expired <-chan time.Time
	if timeout > 0 {
		expired = time.After(timeout)
	}
	for got.err == nil {
		select {
		case <-e.wake:
		case <-expired:
			return none, nil
		case <-ctx.Done():
			return none, ctx.Err()
		}
		if e.take(&got); len(got.items) > 0 {
			return p.s.sample(&got.items[0]), nil
		}
	}
	return none, got.err
}

// offset returns the item's offset in its stream, or -1.
func (it *item) offset() int64 {
	props, _ := message.ParseProperties(it.received) // malformed properties have no offset
	v, _ := props.Headers.Get(streamOffset)
	if offset, ok := message.Int(v); ok {
		return offset
	}
	return it.nextOffset - 1
}

// countSkipped counts the offsets that the source has left out before a delivery. A gap that is read twice counts once.
func (s *streamReader) countSkipped(offset int64) {
	s.update(func(p *broker.StreamPosition) {
		switch {
		case offset < 0:
		case p.Next < 0, offset < p.First: // a new stream
			p.First, p.Seen, p.Skipped = offset, offset+1, 0
		case p.Seen > 0 && offset >= p.Seen:
			p.Seen, p.Skipped = offset+1, p.Skipped+offset-p.Seen
		}
	})
}

// track makes the pump update the position. The first delivery turns a relative offset into an absolute one.
func (s *streamReader) track(p *pump) {
	t, isAMQP10 := p.source.transport.(*amqp10Transport)
	p.rereads = s.configured != nil || isAMQP10 && t.conn.FromStream
	s.update(func(position *broker.StreamPosition) {
		if position.Started == 0 { // other AMQP 1.0 brokers must not get a filter that they do not know
			position.Started, position.NoStream = time.Now().Unix(), isAMQP10 && !p.rereads
			p.startsAtEnd = !position.NoStream
		}
	})
	set := func(it *item, plus int64) {
		if offset := it.offset(); offset >= 0 {
			s.update(func(p *broker.StreamPosition) {
				p.Next, p.NoStream, s.movedAt = offset+plus, false, time.Now().Unix()
			})
		}
	}
	rewrite, first := p.rewrite, true
	var newest item
	p.rewrite = func(it *item) bool {
		newest.received, newest.nextOffset = it.received, it.nextOffset
		if s.configured == "first" {
			s.countSkipped(it.offset())
		}
		switch {
		case !first:
		case it.offset() >= 0 && !s.refused:
			set(it, 0)
			p.acknowledged = func(it *item) {
				if it == &p.items[len(p.items)-1] { // any later item has overtaken it
					it = &newest
				}
				set(it, 1)
			}
		default:
			s.update(func(p *broker.StreamPosition) { p.NoStream, p.Next = true, -1 })
		}
		if p.acknowledged != nil && it == &p.items[len(p.items)-1] {
			s.update(func(*broker.StreamPosition) { s.newest = *it })
		}
		// A stream flags no redeliveries, but the offset makes each fingerprint unique.
		first, it.redelivered = false, it.redelivered || p.acknowledged != nil
		return rewrite(it)
	}
}
