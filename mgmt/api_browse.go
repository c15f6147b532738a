package mgmt

import (
	"encoding/base64"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/message/convert"
	"github.com/leveretmq/leveret/queue"
)

// The maximum and the default number of messages in one browse response.
const (
	maxBrowseLimit     = 500
	defaultBrowseLimit = 50
)

// browse lists messages of a queue without consuming them.
func (c *request) browse() error {
	if c.query.Has("id") {
		return c.withQueueByID(c.find)
	}
	if c.query.Has("queue") {
		return badField("queue", "requires id")
	}
	o, err := browseOptions(c.query)
	if err != nil {
		return err
	}
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	q, err := s.LocalQueue(c.vars["queue"], broker.Read)
	if err != nil {
		return fromAMQPError(err)
	}
	isStream := q.Options().Arguments.Type == stream
	if err := c.seekStream(q, isStream, &o); err != nil {
		return err
	}
	p, err := q.Browse(c.r.Context(), o)
	if err != nil {
		return fromAMQPError(err)
	}
	now, items, cache := c.broker().Now(), make([]object, 0, len(p.Items)), c.newRowCache()
	for i := range p.Items {
		items = append(items, cache.foundObject(q, &p.Items[i], now))
	}
	response := object{{"items", items}, {"next", nil}, {"scanned", p.Scanned}}
	switch {
	case p.Next > 0 && isStream:
		response[1].value = p.Next - 1
	case p.Next > 0:
		response[1].value = p.Next
	}
	return c.respond(response)
}

// seekStream applies the query parameters "from" and "after" to a stream. For a stream, "after" is
// an offset. Offsets start at 0, whereas sequence numbers start at 1.
func (c *request) seekStream(q *queue.Queue, isStream bool, o *queue.BrowseOptions) error {
	switch from := c.query.Get("from"); {
	case !isStream && from != "":
		return badField("from", "applies only to streams; use the parameter after for other queues")
	case !isStream, from == "first":
	case c.query.Has("after"):
		o.After++
	case from == "last":
		if store := q.StreamStore(); store != nil {
			o.After = store.Jumps().Back(q.LastSeq(), uint64(o.Limit))
		}
	case from != "":
		ms, err := units.ParsePastTime(from, c.broker().Now())
		if err != nil {
			return badField("from", err.Error()+"; it can also be first or last")
		}
		seq, err := q.SeqAtTime(time.UnixMilli(ms))
		if err != nil {
			return err
		}
		o.After = max(seq, 1) - 1
	}
	return nil
}

// browseOptions parses the query. header.NAME=VALUE is compared with the header's displayed value,
// and "text" is searched for in the raw body.
func browseOptions(query url.Values) (o queue.BrowseOptions, err error) {
	o = queue.BrowseOptions{State: parseState(query.Get("state")), Limit: defaultBrowseLimit,
		Bytes: maxResponsePayloadBytes, Truncate: -1}
	switch o.State {
	case "", queue.StateReady, queue.StateUnacked, queue.StateDelayed, queue.StateScheduled, queue.StateParked:
	default:
		return o, badField("state", "must be ready, unacked, delayed, scheduled or parked")
	}
	limit, err := queryNumber(query, "limit", defaultBrowseLimit, maxBrowseLimit)
	if err != nil {
		return o, err
	}
	if o.After, err = queryNumber(query, "after", 0, math.MaxInt64); err != nil {
		return o, err
	}
	o.Limit = int(limit)
	if query.Has("truncate") {
		truncate, err := queryQuantity(query, "truncate", units.Bytes, 0, math.MaxInt32)
		if err != nil {
			return o, err
		}
		o.Truncate = int(truncate)
	}
	headers := map[string]string{}
	for name, values := range query {
		if header, ok := strings.CutPrefix(name, "header."); ok {
			headers[header] = values[0]
		}
	}
	o.Match = messageFilter(headers, query.Get("text"))
	return o, nil
}

// queryNumber parses a query parameter as an integer from 0 to maxValue. It returns fallback if the
// parameter is absent.
func queryNumber(query url.Values, name string, fallback, maxValue uint64) (uint64, error) {
	if !query.Has(name) {
		return fallback, nil
	}
	n, err := strconv.ParseUint(query.Get(name), 10, 64)
	if err != nil || n > maxValue {
		return 0, badField(name, "must be an integer from 0 to "+strconv.FormatUint(maxValue, 10))
	}
	return n, nil
}

// queryQuantity is queryNumber for a duration or a size, which it returns as a number of u.
func queryQuantity(query url.Values, name string, u units.Unit, fallback, maxValue uint64) (uint64, error) {
	if n, err := u.Parse(query.Get(name)); err == nil && uint64(n) <= maxValue {
		return uint64(n), nil
	} else if u.Explain(query.Get(name)) != nil {
		return 0, badField(name, err.Error())
	}
	return queryNumber(query, name, fallback, maxValue)
}

// messageFilter returns a function that selects the messages that have all the headers and contain
// text in their body. It returns nil, which selects all messages, if there is no condition.
func messageFilter(headers map[string]string, text string) func(*queue.Content) bool {
	if len(headers) == 0 && text == "" {
		return nil
	}
	return func(c *queue.Content) bool {
		if !strings.Contains(string(c.Body), text) {
			return false
		}
		if len(headers) == 0 {
			return true
		}
		p, err := message.ParseProperties(c.Props)
		if err != nil {
			return false
		}
		for name, want := range headers {
			v, ok := p.Headers.Get(name)
			if s, isString := v.(string); !ok || isString && s != want ||
				!isString && string(message.AppendJSON(nil, v)) != want {
				return false
			}
		}
		return true
	}
}

// browsedMessageObject formats a browsed message. Only streams store when a message arrived. For
// other queues the age is based on the publisher's timestamp property, if there is one.
func browsedMessageObject(m *queue.BrowsedMessage, now time.Time) object {
	exchange, key := message.SplitRoute(m.Route)
	p, _ := message.ParseProperties(slices.Clone(m.Props)) // validated when the message was published
	body := m.Body
	if len(body) < int(m.BodyBytes) {
		body = message.TrimPartialRune(body)
	}
	text, encoding := string(body), "string"
	if !utf8.Valid(body) {
		text, encoding = base64.StdEncoding.EncodeToString(m.Body), "base64"
	}
	var age, consumer, offset any
	switch {
	case !m.PublishedAt.IsZero():
		age, offset = max(0, now.Sub(m.PublishedAt).Milliseconds()), m.Seq-1
	case p.Has(message.FlagTimestamp) && uint64(p.Timestamp) < math.MaxInt32*1000:
		age = max(0, now.UnixMilli()-int64(p.Timestamp)*1000)
	}
	if m.State == queue.StateUnacked {
		consumer = m.Consumer
	}
	var protocol, native any
	if len(m.Native) > 0 {
		protocol, native = frontend.AMQP10Protocol, base64.StdEncoding.EncodeToString(m.Native)
		if m.Native[0] == convert.KindMQTT {
			protocol = "MQTT" // the envelope does not have the version
		}
	}
	return object{
		{"seq", m.Seq}, {"offset", offset}, {"state", m.State}, {"age_ms", age}, {"exchange", string(exchange)},
		{"routing_key", string(key)},
		{"redelivered", m.Redelivered}, {"delivery_count", int(m.RequeueCount)},
		{"expires_at", unixMillisOrNull(m.Expires)}, {"due_at", unixMillisOrNull(m.Due)},
		{"properties", propertiesObject(&p)}, {"payload_bytes", m.BodyBytes}, {"payload", text},
		{"payload_encoding", encoding}, {"consumer", consumer}, {"protocol", protocol}, {"native", native},
		{"marked", m.Marked}, {"parked", parkedObject(m.Parked)},
	}
}

// unackedFields returns the fields that show which consumer has an unacknowledged message, and for
// how long. A field is null if its value is not known yet, as happens just after the delivery.
func (rc *rowCache) unackedFields(q *queue.Queue, m *queue.BrowsedMessage, now time.Time) object {
	o := object{{"held_ms", nil}, {"consumer_tag", nil}, {"client_name", nil}}
	if m.State != queue.StateUnacked {
		return o
	}
	o[1].value = m.Consumer
	if rc.clients == nil {
		rc.clients = rc.c.queueClients(resourceName{rc.c.vhost(), q.Options().Name}, q.ID())
	}
	if k, ok := rc.clients[consumerKey{m.Slot, m.Consumer}]; ok {
		o[2].value = k.Name
	}
	if _, held := rc.c.srv.samples.ages.oldestTimes(q.ID(), 0, m.Seq, now); !held.IsZero() {
		m.DeliveredAt = held
	}
	if !m.DeliveredAt.IsZero() {
		o[0].value = max(0, now.Sub(m.DeliveredAt).Milliseconds())
	}
	return o
}
