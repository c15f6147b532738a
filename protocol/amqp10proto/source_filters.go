package amqp10proto

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/filter"
)

// The specification leaves it to the client to notice that a filter is missing from the reply, and most clients do not
// look. A filter that cannot be applied therefore refuses the link, unless it would exclude no message.

// maxFilters limits the entries of a filter set. At most five can be in effect.
const maxFilters = 16

const (
	offsetFilter     = "rabbitmq:stream-offset-spec"
	unfilteredFilter = "rabbitmq:stream-match-unfiltered"

	// The descriptors of Apache's filters for JMS, and that of amqp:sql-filter.
	noLocalCode, noLocalFilter   = 0x468c00000003, "apache.org:no-local-filter:list"
	selectorCode, selectorFilter = 0x468c00000004, "apache.org:selector-filter:string"
	sqlCode, sqlFilter           = 0x120, "amqp:sql-filter"
)

// filterKind returns the name of a filter's descriptor, or "" if it has a code that this file need not know.
func filterKind(name string, v amqp10.Value) string {
	switch d := v.Descriptor(); {
	case d.Type() == amqp10.Null && strings.HasPrefix(name, "rabbitmq:stream-"):
		return name // clients written for RabbitMQ 3 leave out the descriptor
	case d.Uint() == noLocalCode:
		return noLocalFilter
	case d.Uint() == selectorCode:
		return selectorFilter
	case d.Uint() == sqlCode:
		return sqlFilter
	default:
		return string(d.Bytes())
	}
}

func isText(v amqp10.Value) bool { return v.Type() == amqp10.String || v.Type() == amqp10.Symbol }

// excludesNothing reports whether a link gets the same messages with and without a filter.
func excludesNothing(name string, v amqp10.Value, isStream bool) bool {
	kind, t := filterKind(name, v), v.Type()
	text := strings.TrimSpace(string(v.Bytes()))
	switch kind {
	case noLocalFilter: // its presence enables it, with an empty list or any text
		return t == amqp10.Bool && !v.Bool()
	case selectorFilter, sqlFilter:
		return t == amqp10.Null || isText(v) && (text == "" || strings.EqualFold(text, "true"))
	case offsetFilter: // any other queue starts at its first message
		return t == amqp10.Null || !isStream && isText(v) && text == "first"
	case unfilteredFilter: // it only modifies rabbitmq:stream-filter
		return t == amqp10.Null || !isStream
	}
	entries := v.Elements()
	return t == amqp10.Null || t == amqp10.Map && entries.Len() == 0
}

// refuseFilters refuses the filters of a source that is not a stream.
func refuseFilters(filters wire.Raw, address string) error {
	for key, value := range filters.Pairs() {
		if name := string(key.Value().Bytes()); !excludesNothing(name, value.Value(), false) {
			return wire.Errorf(wire.NotImplemented, "Attach refused: filter %.100q cannot be applied, because %.100q is "+
				"not a stream; remove the filter and route the messages with bindings, or use a stream", name, address)
		}
	}
	return nil
}

// applyFilters appends the consumer arguments for the filter set of a stream, and returns the filters in effect.
func (l *consumerLink) applyFilters(args message.Table, desired wire.Raw) (message.Table, wire.Raw, error) {
	var pairs [][2]wire.Raw
	for key, value := range desired.Pairs() {
		if len(pairs) == maxFilters {
			return nil, nil, wire.Errorf(wire.InvalidField, "Attach refused: the source has more than %d filters", maxFilters)
		}
		pairs = append(pairs, [2]wire.Raw{key, value})
	}
	var kept []byte
	applied := map[string]wire.Raw{} // by argument
	for _, pair := range slices.Backward(pairs) {
		key, value := pair[0], pair[1]
		name, v := string(key.Value().Bytes()), value.Value()
		arg, err := filterArgument(name, v)
		if earlier, repeated := applied[arg.Name]; repeated && bytes.Equal(earlier, value) {
			continue
		} else if repeated && err == nil {
			err = errors.New("the link has another filter of this kind")
		} else if key == nil {
			err = errors.New("its name is null")
		}
		if err == nil {
			err = filter.Check(append(slices.Clone(args), arg))
		}
		if err != nil && excludesNothing(name, v, true) {
			continue
		} else if err != nil {
			return nil, nil, wire.Errorf(wire.InvalidField, "Attach refused: invalid filter %.100q: %v", name, err)
		}
		args, kept, applied[arg.Name] = append(args, arg), slices.Concat(key, value, kept), value
		view := frontend.AMQP10Filter{Name: name, Descriptor: string(v.Descriptor().Bytes()), Value: arg.Value}
		if v.Descriptor().Type() == amqp10.Ulong {
			view.Descriptor = v.Descriptor().Uint()
		}
		l.filters = slices.Insert(l.filters, 0, view)
	}
	effective, start := amqp10.Begin(nil)
	return args, amqp10.EndMap(append(effective, kept...), start, len(l.filters)), nil
}

// filterArgument returns the consumer argument for one filter of a stream.
func filterArgument(name string, v amqp10.Value) (message.Field, error) {
	kind := filterKind(name, v)
	var value any
	t := v.Type()
	switch kind {
	case offsetFilter:
		switch name = "x-stream-offset"; {
		case t == amqp10.Timestamp:
			value = message.Timestamp(max(v.Int(), 0) / 1000)
		case isText(v):
			if value = string(v.Bytes()); !queue.IsStreamOffset(value) {
				return message.Field{}, fmt.Errorf("%.100q is not an offset: expected first, last, next, an age such as "+
					"1h, a number or a timestamp", value)
			}
		case t >= amqp10.Ubyte && t <= amqp10.Long && v.Int() >= 0:
			value = v.Int() + int64(min(v.Uint(), 1<<62)) // one of them is 0
		}
	case "rabbitmq:stream-filter":
		if name = "x-stream-filter"; isText(v) {
			value = string(v.Bytes())
		} else if t == amqp10.List || t == amqp10.Array {
			values := message.Array{}
			for e := v.Elements(); e.Len() > 0; {
				element := e.Next()
				if !isText(element) {
					return message.Field{}, fmt.Errorf("each value of %s must be a string or a symbol", kind)
				}
				values = append(values, string(element.Bytes()))
			}
			value = values
		}
	case unfilteredFilter:
		if name = "x-stream-match-unfiltered"; t == amqp10.Bool {
			value = v.Bool()
		}
	default:
		return filter.Argument(v)
	}
	if value == nil {
		return message.Field{}, fmt.Errorf("the value of %s has the wrong type", kind)
	}
	return message.Field{Name: name, Value: value}, nil
}
