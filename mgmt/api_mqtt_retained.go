package mgmt

import (
	"errors"
	"unicode/utf8"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/protocol/mqtt/topic"
)

// maxRetainedBytes ends a page with the message whose payload takes it beyond this size.
const maxRetainedBytes = 4 << 20

func checkRetainedFilter(filter string) error {
	if filter != "" && (len(filter) > topic.MaxBytes || !utf8.ValidString(filter) || topic.CheckFilter(filter) != nil) {
		return badField("filter", "must be an MQTT topic filter, such as sensors/+/temperature or sensors/#")
	}
	return nil
}

// mayAccessRetained reports whether the user has a permission on the exchange and the routing key with which a
// message was published.
func mayAccessRetained(s *broker.Session, r broker.Access, m *state.Message) bool {
	exchange, key := message.SplitRoute(m.Route)
	return s.CheckTopicAccess(string(exchange), string(key), r) == nil &&
		s.CheckMQTTLevels(r, string(exchange), key, []byte(m.Topic)) == nil
}

// listRetained lists the retained messages that the user may read, sorted by topic.
func (c *request) listRetained(in *api.RetainedQuery) (*api.RetainedMessages, error) {
	if err := checkRetainedFilter(in.Filter); err != nil {
		return nil, err
	}
	s, err := c.openSession()
	if err != nil {
		return nil, err
	}
	defer s.Close()
	st := c.srv.opt.MQTTState
	if st == nil {
		return nil, notFound()
	}
	stats, err := st.Stats(c.r.Context(), c.vhost())
	if err != nil {
		return nil, fromStateError(err)
	}
	items, next, err := c.readableRetained(s,
		state.Query{Filter: in.Filter, After: in.After, Limit: in.Limit, Truncate: *in.Truncate})
	if len(items) > 0 {
		s.Audit(broker.MessagesBrowsed, "", len(items), "from", "retained", "filter", in.Filter)
	}
	maxMessages, maxBytes := st.Limits()
	return &api.RetainedMessages{Items: items, Next: nonZero(next), Count: stats.Retained.Count,
		Wills: stats.Wills.Count,
		Bytes: stats.Retained.Bytes, MaxCount: maxMessages, MaxBytes: maxBytes}, fromStateError(err)
}

// readableRetained returns one page of a listing. next is its last topic if more may follow, so it never reveals
// a topic that the user may not read.
func (c *request) readableRetained(
	s *broker.Session, q state.Query,
) (items []api.RetainedMessage, next string, _ error) {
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
			items, bytes = append(items, retainedOf(m)), bytes+len(m.Body)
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

func retainedOf(m *state.Message) api.RetainedMessage {
	exchange, key := message.SplitRoute(m.Route)
	var published convert.MQTT
	convert.AppendMQTTDelivery(nil, &convert.Stored{Props: m.Props, Native: m.Native}, &published, string(exchange),
		false, func() int64 { return 0 })
	return api.RetainedMessage{Topic: m.Topic, QoS: int(published.QoS), Exchange: string(exchange),
		RoutingKey: string(key), ExpiresAt: nonZero(m.Expires), Payload: payloadOf(m.Body, m.PayloadBytes)}
}

// deleteRetained deletes the retained messages that match a filter. A client deletes one by publishing to its
// topic, so this needs the same permissions.
func (c *request) deleteRetained(in *api.DeleteRetainedQuery) (*api.DeletedRetained, error) {
	if err := checkRetainedFilter(in.Filter); err != nil {
		return nil, err
	} else if in.Filter == "" {
		return nil, badField("filter", "is required; %23, which encodes #, selects all topics that do not start with $")
	}
	s, err := c.openSession()
	if err != nil {
		return nil, err
	}
	defer s.Close()
	if c.srv.opt.MQTTState == nil {
		return nil, notFound()
	}
	remove := func(dryRun bool) (deleted, refused int, err error) {
		err = c.srv.opt.MQTTState.Delete(c.r.Context(), c.vhost(), in.Filter, func(m *state.Message) bool {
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
		return nil, err
	}
	deleted, refused, err := remove(in.DryRun)
	if deleted > 0 && !in.DryRun {
		s.Audit(broker.MessagesDiscarded, "", deleted, "from", "retained", "filter", in.Filter, "error", err)
	}
	return &api.DeletedRetained{Deleted: deleted, Refused: refused, DryRun: in.DryRun}, err
}

func fromStateError(err error) error {
	if errors.Is(err, state.ErrUnavailable) || errors.Is(err, state.ErrClosed) || errors.Is(err, state.ErrLimit) {
		return unavailable("retained messages are unavailable: " + err.Error())
	}
	return err
}

// localMQTTState is metrics.Sources.MQTTState.
func (s *Server) localMQTTState() map[string]state.Stats {
	if s.opt.MQTTState == nil {
		return nil
	}
	return s.opt.MQTTState.LocalStats()
}
