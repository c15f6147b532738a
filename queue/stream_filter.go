package queue

import (
	"slices"

	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/stream"
)

// A stream consumer can filter messages by their x-stream-filter-value header (RabbitMQ 4.x).
// RabbitMQ skips only whole chunks without a match and leaves the rest to the client. Leveret
// delivers only the matching messages.

const (
	filterArgument     = "x-stream-filter"
	unfilteredArgument = "x-stream-match-unfiltered"
	filterHeader       = "x-stream-filter-value"
)

// streamFilter selects the messages that a consumer receives.
type streamFilter struct {
	values     []string
	hashes     []uint64 // the stream.FilterHash of each value
	unfiltered bool     // also match messages that have no filter header
}

// parseFilter returns the filter in a consumer's arguments, or nil if there is none.
func parseFilter(qn queueName, t message.Table) (*streamFilter, error) {
	v, ok := t.Get(filterArgument)
	if !ok {
		return nil, nil
	}
	f := &streamFilter{}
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

// matchesHash reports whether an entry of the stream protocol passes the filter.
func (f *streamFilter) matchesHash(hash uint64) bool {
	return hash == stream.NoFilter && f.unfiltered || slices.Contains(f.hashes, hash)
}

// matches reports whether a message with the given properties passes the filter.
func (f *streamFilter) matches(props []byte) bool {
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
		matches = slices.ContainsFunc(f.values, func(want string) bool { return want == string(value[4:]) })
		return false
	})
	return matches
}
