package mgmt

import (
	"cmp"
	"encoding/base64"
	"errors"
	"math"
	"unicode/utf8"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/message/convert"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/topic"
)

const (
	defaultRetainedLimit    = 100
	defaultRetainedTruncate = 1024
	// maxRetainedBytes ends a page with the message whose payload takes it beyond this size.
	maxRetainedBytes = 4 << 20
)

// retainedFilter returns the topic filter of a request, or "" if there is none.
func (c *request) retainedFilter() (string, error) {
	filter := c.query.Get("filter")
	if filter == "" {
		return "", nil
	}
	if len(filter) > topic.MaxBytes || !utf8.ValidString(filter) || topic.CheckFilter(filter) != nil {
		return "", badField("filter", "must be an MQTT topic filter, such as sensors/+/temperature or sensors/#")
	}
	return filter, nil
}

// mayAccessRetained reports whether the user has a permission on the exchange and the routing key with which a
// message was published.
func mayAccessRetained(s *broker.Session, r broker.Access, m *state.Message) bool {
	exchange, key := message.SplitRoute(m.Route)
	return s.CheckTopicAccess(string(exchange), string(key), r) == nil &&
		s.CheckMQTTLevels(r, string(exchange), key, []byte(m.Topic)) == nil
}

// listRetained lists the retained messages that the user may read, sorted by topic.
func (c *request) listRetained() error {
	filter, filterErr := c.retainedFilter()
	limit, limitErr := queryNumber(c.query, "limit", defaultRetainedLimit, state.MaxPageMessages)
	truncate, truncateErr := queryQuantity(c.query, "truncate", units.Bytes, defaultRetainedTruncate, math.MaxInt32)
	if err := cmp.Or(filterErr, limitErr, truncateErr); err != nil {
		return err
	}
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	st := c.srv.opt.MQTTState
	if st == nil {
		return notFound()
	}
	stats, err := st.Stats(c.r.Context(), c.vhost())
	if err != nil {
		return fromStateError(err)
	}
	items, next, err := c.readableRetained(s,
		state.Query{Filter: filter, After: c.query.Get("after"), Limit: int(limit), Truncate: int(truncate)})
	if err != nil {
		return fromStateError(err)
	}
	maxMessages, maxBytes := st.Limits()
	return c.respond(object{{"items", items}, {"next", orNull(next)}, {"count", stats.Retained.Count},
		{"bytes", stats.Retained.Bytes}, {"wills", stats.Wills.Count}, {"max_count", maxMessages},
		{"max_bytes", maxBytes}})
}

// readableRetained returns one page of a listing. next is its last topic if more may follow, so it never reveals
// a topic that the user may not read.
func (c *request) readableRetained(s *broker.Session, q state.Query) (items []object, next string, _ error) {
	items = []object{}
	for limit, bytes := q.Limit, 0; limit > 0; q.Limit = state.MaxPageMessages {
		page, more, err := c.srv.opt.MQTTState.List(c.r.Context(), c.vhost(), q)
		if err != nil {
			return nil, "", err
		}
		for i := range page {
			m := &page[i]
			if q.After = m.Topic; !mayAccessRetained(s, broker.Read, m) {
				continue
			}
			items, bytes = append(items, retainedObject(m)), bytes+len(m.Body)
			if (len(items) == limit || bytes >= maxRetainedBytes) && (more || i+1 < len(page)) {
				return items, m.Topic, nil
			}
		}
		if !more {
			break
		}
	}
	return items, "", nil
}

func retainedObject(m *state.Message) object {
	body := m.Body
	if len(body) < m.PayloadBytes {
		body = message.TrimPartialRune(body)
	}
	text, encoding := string(body), "string"
	if !utf8.Valid(body) {
		text, encoding = base64.StdEncoding.EncodeToString(m.Body), "base64"
	}
	exchange, key := message.SplitRoute(m.Route)
	var published convert.MQTT
	convert.AppendMQTTDelivery(nil, &convert.Stored{Props: m.Props, Native: m.Native}, &published, string(exchange),
		false, func() int64 { return 0 })
	return object{{"topic", m.Topic}, {"qos", int(published.QoS)}, {"exchange", string(exchange)},
		{"routing_key", string(key)}, {"expires_at", knownOrNull(m.Expires, m.Expires != 0)},
		{"payload_bytes", m.PayloadBytes}, {"payload", text}, {"payload_encoding", encoding}}
}

// deleteRetained deletes the retained messages that match a filter. A client deletes one by publishing to its
// topic, so this needs the same permissions.
func (c *request) deleteRetained() error {
	filter, filterErr := c.retainedFilter()
	dryRun, dryRunErr := c.isDryRun()
	if err := cmp.Or(filterErr, dryRunErr); err != nil {
		return err
	} else if filter == "" {
		return badField("filter", "is required; %23, which encodes #, selects all topics that do not start with $")
	}
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	if c.srv.opt.MQTTState == nil {
		return notFound()
	}
	remove := func(dryRun bool) (deleted, refused int, err error) {
		err = c.srv.opt.MQTTState.Delete(c.r.Context(), c.vhost(), filter, func(m *state.Message) bool {
			if !mayAccessRetained(s, broker.Write, m) {
				if mayAccessRetained(s, broker.Read, m) { // otherwise the count would reveal the topic
					refused++
				}
				return false
			}
			deleted++
			return !dryRun
		})
		return deleted, refused, fromStateError(err)
	}
	if err := c.checkSeen(func() (int, string, error) {
		n, _, err := remove(true)
		return n, "", err
	}); err != nil {
		return err
	}
	deleted, refused, err := remove(dryRun)
	if err != nil {
		return err
	}
	return c.respond(object{{"deleted", deleted}, {"refused", refused}, {"dry_run", dryRun}})
}

func fromStateError(err error) error {
	if errors.Is(err, state.ErrUnavailable) || errors.Is(err, state.ErrClosed) || errors.Is(err, state.ErrLimit) {
		return unavailable("retained messages are unavailable: " + err.Error())
	}
	return err
}

func retainedSchema() object {
	return objectSchema("next:string? count:integer bytes:integer wills:integer max_count:integer max_bytes:integer",
		field{"items", arraySchema(objectSchema("topic:string qos:integer exchange:string routing_key:string " +
			"expires_at:integer? payload_bytes:integer payload:string payload_encoding:string"))})
}

// localMQTTState is metrics.Sources.MQTTState.
func (s *Server) localMQTTState() map[string]state.Stats {
	if s.opt.MQTTState == nil {
		return nil
	}
	return s.opt.MQTTState.LocalStats()
}
