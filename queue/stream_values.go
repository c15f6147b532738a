package queue

import (
	"cmp"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/stream"
)

var _ stream.LocalLeader = (*streamSession)(nil)

// Store implements stream.LocalLeader.
func (c *streamSession) Store() *stream.Store { return c.store }

// SetValues implements stream.LocalLeader. It commits an entry even if no value changes.
func (c *streamSession) SetValues(space stream.Space, values []stream.Value, done func(error)) {
	var refusal error
	c.run(func(w *workspace) bool {
		t := &c.q.stream.table
		if c.confirmLeadership(w); !t.hasRoomForValues(space, values) {
			refusal = stream.ErrValueLimit
			return true
		}
		for _, v := range values {
			if key := (stateKey{stateSpace + stateKind(space), v.Key}); t.getData(key) != string(v.Data) {
				t.setData(key, string(v.Data))
			}
		}
		return true
	}, func(err error) { done(cmp.Or(err, refusal)) })
}

// hasRoomForValues reports whether a space is within its limits after values are applied in order.
func (t *stateTable) hasRoomForValues(space stream.Space, values []stream.Value) bool {
	usage, sizes := t.spaces[space], make(map[string]int, len(values))
	for _, v := range values {
		if len(v.Key) > stream.MaxValueKeyBytes || len(v.Data) > stream.MaxValueBytes {
			return false
		}
		before, repeated := sizes[v.Key]
		if !repeated {
			before = len(t.getData(stateKey{stateSpace + stateKind(space), v.Key}))
		}
		usage.change(v.Key, before, len(v.Data))
		sizes[v.Key] = len(v.Data)
	}
	return usage.values <= stream.MaxValues && usage.bytes <= stream.MaxSpaceBytes
}

// values returns a copy of the values of a space, sorted by key.
func (t *stateTable) values(space stream.Space) []stream.Value {
	if t.spaces[space].values == 0 {
		return nil
	}
	all := make([]stream.Value, 0, t.spaces[space].values)
	for key, r := range t.byKey {
		if key.kind == stateSpace+stateKind(space) {
			all = append(all, stream.Value{Key: key.name, Data: []byte(r.data)})
		}
	}
	slices.SortFunc(all, func(a, b stream.Value) int { return strings.Compare(a.Key, b.Key) })
	return all
}

// Values implements stream.LocalLeader.
func (c *streamSession) Values(space stream.Space, done func([]stream.Value, error)) {
	var all []stream.Value
	c.run(func(w *workspace) bool {
		all = c.q.stream.table.values(space)
		c.confirmLeadership(w)
		return true
	}, func(err error) {
		if err != nil {
			all = nil
		}
		done(all, err)
	})
}

// DeleteBefore implements stream.LocalLeader. The Store is trimmed only once the new start is durable,
// because that record may be all that remains of the offsets that the stream has used.
func (c *streamSession) DeleteBefore(offset uint64, done func(start uint64, err error)) {
	var refusal error
	trim := func() { c.store.Trim(offset) }
	c.run(func(w *workspace) bool {
		t := &c.q.stream.table
		c.confirmLeadership(w)
		if status := c.store.Status(); offset > max(status.Committed, status.Start) {
			refusal = stream.ErrOutOfRange
			return true
		}
		if c.q.stream.archive != nil {
			trim = c.logRetention(offset, offset)
		}
		t.raise(stateKey{kind: stateFloor}, offset)
		if c.q.opt.Replicated {
			t.raise(stateKey{kind: stateStart}, offset)
		}
		return true
	}, func(err error) {
		if err = cmp.Or(err, refusal); err != nil {
			done(0, err)
			return
		}
		trim()
		done(c.store.Status().Start, nil)
	})
}

// raise sets a number if that makes it higher.
func (t *stateTable) raise(key stateKey, value uint64) {
	if stored, _ := t.get(key); value > stored {
		t.set(key, value)
	}
}
