package queue

import (
	"slices"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue/filter"
)

// A stream consumer can filter messages by their x-stream-filter-value header (RabbitMQ 4.x).
// RabbitMQ skips only whole chunks without a match and leaves the rest to the client. Leveret
// delivers only the matching messages.
//
// A message that passes must then pass the consumer's filter expressions, which see it as AMQP 1.0.
// Both steps run while a page is read, so without the queue's mutex.

const (
	filterArgument     = "x-stream-filter"
	unfilteredArgument = "x-stream-match-unfiltered"
	filterHeader       = "x-stream-filter-value"
)

// streamFilter selects the messages that a consumer receives.
type streamFilter struct {
	values      []string
	hashes      []uint64       // the stream.FilterHash of each value
	unfiltered  bool           // also match messages that have no filter header
	anyValue    bool           // the consumer has only filter expressions
	expressions *filter.Filter // nil if the consumer has none
}

// parseFilter returns the filter in a consumer's arguments, or nil if there is none.
func parseFilter(qn queueName, t message.Table) (*streamFilter, error) {
	expressions, invalid := filter.Compile(t)
	if invalid != nil {
		return nil, qn.errInvalidArg(invalid.Argument, invalid.Reason.Error())
	}
	v, ok := t.Get(filterArgument)
	if !ok && expressions == nil {
		return nil, nil
	}
	f := &streamFilter{expressions: expressions, anyValue: !ok}
	if f.anyValue {
		return f, nil
	}
	switch v := v.(type) {
	case string:
		f.values = []string{v}
	case message.Array:
		for _, each := range v {
			s, ok := each.(string)
			if !ok {
				return nil, qn.errInvalidArg(filterArgument, unacceptableType(each))
			}
			f.values = append(f.values, s)
		}
	default:
		return nil, qn.errInvalidArg(filterArgument, unacceptableType(v))
	}
	for _, value := range f.values {
		f.hashes = append(f.hashes, stream.FilterHash(value))
	}
	if v, ok := t.Get(unfilteredArgument); ok {
		if f.unfiltered, ok = v.(bool); !ok {
			return nil, qn.errInvalidArg(unfilteredArgument, unacceptableType(v))
		}
	}
	return f, nil
}

// matchesHash reports whether an entry of the stream protocol has a wanted filter value.
func (f *streamFilter) matchesHash(hash uint64) bool {
	return f.anyValue || hash == stream.NoFilter && f.unfiltered || slices.Contains(f.hashes, hash)
}

// matches reports whether a message with the given properties has a wanted filter value.
func (f *streamFilter) matches(props []byte) bool {
	if f.anyValue {
		return true
	}
	matches := f.unfiltered
	v, err := message.ScanProperties(props)
	if err != nil {
		return matches
	}
	// This cannot fail, because the properties were validated on publish.
	_ = message.ScanTable(v.Headers, func(name []byte, typ byte, value []byte) bool {
		if string(name) != filterHeader || typ != 'S' {
			return true
		}
		value = value[4:] // as in RabbitMQ, an empty value counts as none
		matches = f.unfiltered && len(value) == 0 ||
			slices.ContainsFunc(f.values, func(want string) bool { return want == string(value) })
		return false
	})
	return matches
}

// passesPerCopy is the number of passes of a filter expression over some bytes that count as much as
// converting them; see streamPage.work.
const passesPerCopy = 4

// admitsMessage reports whether a stream.FormatMessage batch passes f.
func (p *streamPage) admitsMessage(f *streamFilter, b *stream.Batch) bool {
	c := MessageContent(b)
	return f.matches(c.Props) && p.admitsStored(f, &c)
}

// admitsStored reports whether an AMQP 0-9-1 message, with or without an envelope, passes the filter
// expressions of f, which may be nil.
func (p *streamPage) admitsStored(f *streamFilter, c *Content) bool {
	if f == nil || f.expressions == nil {
		return true
	}
	s := convert.Stored{Route: c.Route, Props: c.Props, Native: c.Native}
	if c.Native != nil {
		s.Body = c.Body // an envelope applies only together with its body
	}
	p.encoded = convert.AppendStreamMessage(p.encoded[:0], &s)
	return p.evaluate(f.expressions, p.encoded)
}

// admitsRecord is admitsStored for a converted Kafka record, which may have been decompressed.
func (p *streamPage) admitsRecord(f *streamFilter, c *Content) bool {
	admitted := p.admitsStored(f, c)
	if !admitted {
		p.filtered += c.payloadSize()
	}
	return admitted
}

// admitsEncoded is admitsRecord for a message of the stream protocol, which needs no conversion.
func (p *streamPage) admitsEncoded(f *streamFilter, encoded []byte) bool {
	if f == nil || f.expressions == nil || p.evaluate(f.expressions, encoded) {
		return true
	}
	p.filtered += len(encoded)
	return false
}

// evaluate treats bytes that are not AMQP 1.0 as a message without properties.
func (p *streamPage) evaluate(expressions *filter.Filter, encoded []byte) bool {
	var m amqp10.Message
	if m.Parse(encoded) != nil {
		m = amqp10.Message{BodyEnd: len(encoded)}
	}
	// Even an empty message takes time, and a compressed batch can hold many.
	const minBytes = 16
	metadata := max(len(encoded)-(m.BodyEnd-m.BodyStart), minBytes)
	p.filtered += metadata * max(expressions.Passes(), 1) / passesPerCopy
	return expressions.Match(&m, p.now)
}
