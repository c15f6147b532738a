package state

import (
	"cmp"
	"context"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
	"github.com/leveretmq/leveret/queue"
)

// A page has at most MaxPageMessages messages, and ends with the message that takes it beyond maxPageBytes.
const (
	MaxPageMessages = 1000
	maxPageBytes    = 1 << 20
)

// MessageOverhead approximates the memory of a Message apart from its content.
const MessageOverhead = 256

// Message is a retained message. It owns its memory.
type Message struct {
	Topic string
	queue.Content
	// PayloadBytes is the size of the payload, of which List may return only the start.
	PayloadBytes int
	// Expires is in Unix milliseconds, or 0 if the message does not expire.
	Expires int64 `json:",omitempty"`
}

// Fence keeps a will that was delayed on its way from replacing what a later connection of its client has retained.
// The zero value is for messages on topics other than that of their connection's will.
type Fence int64

// FenceOf returns the Fence for the messages of a connection, or for its will.
func FenceOf(epoch takeover.Stamp, isWill bool) Fence {
	if isWill {
		return -Fence(epoch.Time)
	}
	return Fence(epoch.Time)
}

// Retain makes m the retained message of a topic, or deletes that message if m.Body is empty. It copies its
// arguments and does not block. Changes take effect in the order of the calls.
//
// done may be nil. Otherwise it is called once, on any goroutine including this one, and must not block. It
// gets nil when the change is fsynced, on a majority in a cluster, and ErrLimit if a limit has refused it.
func (st *Store) Retain(vhost string, topic []byte, m queue.Content, f Fence, done func(error)) {
	h := header{kind: rowRetained, key: topic, stamp: int64(f)}
	if len(m.Body) == 0 {
		h.kind, m = rowDeletion, queue.Content{Native: m.Native}
	} else if at, ok := convert.MQTTExpiry(m.Native); ok {
		h.deadline = max(at, 1)
	}
	st.submit(tableID{vhost, broker.RetainedTable}, &op{row: h.wrap(m), creates: h.kind == rowRetained, done: done})
}

// Page is a part of the retained messages that match a filter, sorted by topic. If More is true, it is not empty.
type Page struct {
	Messages []Message `json:",omitempty"`
	More     bool      `json:",omitempty"`
}

// MaxFilters is the most filters that Match accepts.
const MaxFilters = 256

// emptyPages saves an allocation in a virtual host without retained messages. It never changes.
var emptyPages [MaxFilters]Page

// Match returns a page for one or more of the first filters, which must be valid. Together, the pages have about the
// given size. after is the last Topic of the first filter's previous page, or "".
//
// Match sees every Retain that was called earlier on this node, and every Retain that is done on any node. It
// fails with ErrUnavailable if there is no leader for 12 seconds.
func (st *Store) Match(ctx context.Context, vhost string, filters []string, after string, bytes int) ([]Page, error) {
	id := tableID{vhost, broker.RetainedTable}
	if st.isUnused(id) {
		return emptyPages[:len(filters)], nil
	}
	a, err := st.call(ctx, id, call{Further: filters[1:],
		Search: &searchCall{Filter: filters[0], After: after, Limit: bytes / MessageOverhead, Truncate: -1,
			Bytes: bytes}})
	if err != nil {
		return nil, err
	}
	return append([]Page{{a.Messages, a.More}}, a.Further[:min(len(a.Further), len(filters)-1)]...), nil
}

// Query selects the messages that List returns.
type Query struct {
	Filter   string // a valid filter, or "" for all topics, including those that start with $
	After    string
	Limit    int // at most MaxPageMessages
	Truncate int // the bytes to return of each payload; negative means all
	Bytes    int // lowers maxPageBytes unless it is 0
}

// List is Match for operators.
func (st *Store) List(ctx context.Context, vhost string, q Query) (page []Message, more bool, err error) {
	id := tableID{vhost, broker.RetainedTable}
	if st.isUnused(id) { // saves the allocation of the call
		return nil, false, nil
	}
	a, err := st.call(ctx, id, call{Search: new(searchCall(q))})
	return a.Messages, a.More, err
}

// Delete deletes the retained messages that match a filter (see Query.Filter) and that selected, which sees no
// payload, returns true for. It works in pages, so it may miss a concurrent Retain, and fail halfway.
func (st *Store) Delete(ctx context.Context, vhost, filter string, selected func(*Message) bool) error {
	for q := (Query{Filter: filter, Limit: MaxPageMessages}); ; {
		page, more, err := st.List(ctx, vhost, q)
		if err != nil {
			return err
		}
		results, pending := make(chan error, len(page)), 0
		for _, m := range page {
			if q.After = m.Topic; selected(&m) {
				st.Retain(vhost, []byte(m.Topic), queue.Content{}, 0, func(err error) { results <- err })
				pending++
			}
		}
		for ; pending > 0; pending-- {
			select {
			case err = <-results:
			case <-ctx.Done():
				err = ctx.Err()
			}
			if err != nil {
				return err
			}
		}
		if !more {
			return nil
		}
	}
}

// searchEach answers a searchCall, and spends what that leaves of its limits on further filters.
func (l *leader) searchEach(c searchCall, further []string, w *work) (answer, error) {
	end := w.bytes + min(c.Bytes, maxPageBytes)
	a, err := l.search(&c, w)
	for last := a; err == nil && len(a.Further) < len(further); {
		c.Filter, c.After, c.Limit, c.Bytes = further[len(a.Further)], "", c.Limit-len(last.Messages), end-w.bytes
		if c.Limit <= 0 || c.Bytes <= 0 || w.steps >= maxServeSteps {
			break
		}
		last, err = l.search(&c, w)
		a.Further = append(a.Further, Page{last.Messages, last.More})
	}
	return a, err
}

// search answers a searchCall. It releases the queue's mutex after every maxSteps keys.
func (l *leader) search(c *searchCall, w *work) (a answer, _ error) {
	from, limit, now, bytes := c.After+"\x00", min(max(c.Limit, 1), MaxPageMessages), l.now(), int64(0)
	maxBytes := int64(min(cmp.Or(max(c.Bytes, 0), maxPageBytes), maxPageBytes))
	for more := true; more && !a.More; {
		steps, count := maxSteps, len(a.Messages)
		rows, err := l.q.UseTable(func(t *queue.Table) {
			from, more = l.index.search(c.Filter, from, &steps, func(e *entry) bool {
				if e.deadline != 0 && e.deadline <= now {
					return true
				}
				if a.More = count == limit || bytes >= maxBytes; !a.More {
					t.Select(e.seq)
					count, bytes = count+1, bytes+e.size
				}
				return !a.More
			})
		})
		if err != nil {
			return a, err
		}
		w.steps += maxSteps - steps
		for i := range rows {
			a.Messages = l.appendMessage(a.Messages, &rows[i], c.Truncate)
		}
		if len(a.Messages) == 0 { // the rows were unreadable, and an empty page could not be continued
			a.More, bytes = false, 0
		}
	}
	w.bytes += int(bytes)
	return a, nil
}

func (l *leader) appendMessage(page []Message, row *queue.BrowsedMessage, truncate int) []Message {
	h, c, ok := unwrap(row.Content)
	if !ok {
		l.st.opt.Logger.Error("cannot read an MQTT retained message from disk; publish to its topic again",
			"vhost", l.table.VHost, "seq", row.Seq)
		return page
	}
	m := Message{Topic: string(h.key), Content: c, PayloadBytes: len(c.Body), Expires: h.deadline}
	if truncate >= 0 {
		m.Body = m.Body[:min(len(m.Body), truncate)]
	}
	return append(page, m)
}
