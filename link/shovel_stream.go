package link

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/message"
)

const (
	streamOffset = "x-stream-offset"
	// positionInterval is how often a shovel from a stream stores its position.
	positionInterval = 5 * time.Second
)

// streamReader tracks the position of a shovel whose source is a stream. A stream keeps no position for its consumers,
// so without it every reconnect would repeat or skip messages.
type streamReader struct {
	r *runner

	mu       sync.Mutex // guards position
	position broker.StreamPosition
}

// newStreamReader returns nil unless the shovel's consumer has the argument x-stream-offset.
func newStreamReader(r *runner) *streamReader {
	s := r.def.shovel
	if _, ok := s.consumerArgs.Get(streamOffset); !ok {
		return nil
	}
	u := s.source.uris[0]
	source := digest(u.VHost, u.Host, s.source.queue, message.Terms(s.consumerArgs))
	return &streamReader{r: r, position: broker.StreamPosition{Source: source, Next: -1}}
}

func (s *streamReader) update(change func(*broker.StreamPosition)) broker.StreamPosition {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.position)
	return s.position
}

// forgetIfDeleted resets the offset if err says that the stream does not exist. Brokers also reply with 404, but with
// another text, when the stream's node is down.
func (s *streamReader) forgetIfDeleted(ctx context.Context, err error) {
	if hasCode(err, message.NotFound) && strings.Contains(err.Error(), "no queue") {
		s.load()
		s.update(func(p *broker.StreamPosition) { p.Next = -1 })
		s.save(ctx)
	}
}

// load adopts the position that an earlier owner has stored, unless this one has started reading.
func (s *streamReader) load() broker.StreamPosition {
	stored := s.r.m.store.Record(s.r.def.parameter).Position
	return s.update(func(p *broker.StreamPosition) {
		if p.Started == 0 && stored.Source == p.Source {
			*p = stored
		}
	})
}

// save stores the position. An error is harmless: the next owner starts earlier, and repeats messages.
func (s *streamReader) save(ctx context.Context) {
	store, d := s.r.m.store, s.r.def
	if p := s.update(func(*broker.StreamPosition) {}); d.Kind == DynamicShovel && p != store.Record(d.parameter).Position {
		_ = store.UpdateRecord(ctx, d.parameter.ParameterName, func(r *broker.LinkRecord) { r.Position = p })
	}
}

// forward runs the pump from the position that the shovel has reached.
func (s *streamReader) forward(ctx context.Context, p *pump, consume *wire.BasicConsume) error {
	from := s.load()
	consume.Arguments = slices.Clone(consume.Arguments)
	offset := &consume.Arguments[slices.IndexFunc(consume.Arguments,
		func(f message.Field) bool { return f.Name == streamOffset })].Value
	switch {
	case from.Started == 0:
		s.update(func(p *broker.StreamPosition) { p.Started = time.Now().Unix() })
	case from.Next >= 0:
		*offset = from.Next
	case *offset == "next" || *offset == "last": // these would skip what was published in the meantime
		*offset = message.Timestamp(from.Started)
	}
	s.track(p)
	err := alongside(ctx, func(ctx context.Context) error {
		for s.save(ctx); sleep(ctx, positionInterval); {
			s.save(ctx)
		}
		return nil
	}, func(ctx context.Context) error { return p.forward(ctx, consume, nil) })
	saveCtx, cancel := context.WithTimeout(s.r.abort, time.Second)
	defer cancel()
	s.save(saveCtx)
	return err
}

// track makes the pump update the position. The first delivery turns a relative offset into an absolute one.
func (s *streamReader) track(p *pump) {
	set := func(it *item, plus int64) {
		props, _ := message.ParseProperties(it.props) // malformed properties have no offset
		v, _ := props.Headers.Get(streamOffset)
		if offset, ok := message.Int(v); ok {
			s.update(func(p *broker.StreamPosition) { p.Next = offset + plus })
		}
	}
	rewrite, first := p.rewrite, true
	p.rewrite = func(it *item) bool {
		if first {
			first = false
			set(it, 0)
		}
		return rewrite(it)
	}
	p.acknowledged = func(it *item) { set(it, 1) }
}
