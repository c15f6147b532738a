package mgmt

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/queue"
)

// The limits on the number of messages and on their total payload size in one response.
const (
	maxGetMessages          = 10_000
	maxResponsePayloadBytes = 64 << 20
)

// getOptions are the parameters of a request to get messages.
type getOptions struct {
	count    int64
	mode     string // one of ackModes
	base64   bool
	truncate int // payload bytes to return; negative means all
}

var ackModes = []string{"ack_requeue_true", "ack_requeue_false", "reject_requeue_true", "reject_requeue_false"}

func (c *request) get() error {
	opts, err := c.readGetOptions()
	if err != nil {
		return err
	}
	s, err := c.openConnectionSession()
	if err != nil {
		return err
	}
	c.onResponse(func(bool) { s.Close() })
	q, err := s.Queue(c.vars["queue"], broker.Read)
	if err == nil {
		err = q.CheckGet()
	}
	if err != nil {
		return c.getError(err)
	}
	g := queue.NewForwardingGetter(q)
	all, last, err := c.fetch(g, opts)
	if err != nil || last == 0 || strings.HasSuffix(opts.mode, "_requeue_true") {
		s.Release(g)
	} else {
		c.onResponse(func(written bool) {
			if written {
				removeFetched(g, last, opts.mode == "reject_requeue_false")
			}
			s.Release(g)
		})
	}
	if err != nil {
		return err
	}
	if len(all) > 0 {
		s.Audit(broker.MessagesFetched, c.vars["queue"], len(all), "ackmode", opts.mode)
	}
	return c.respond(all)
}

// getError converts an error as RabbitMQ does, which has special responses for a missing queue, a
// missing read permission, and a stream.
func (c *request) getError(err error) error {
	var w *message.Error
	switch {
	case !errors.As(err, &w):
	case w.Code == message.NotFound:
		return notFoundBecause(w.Error())
	case w.Code == message.AccessRefused:
		return notAuthorised(w.Error())
	case w.Code == message.NotImplemented:
		return badRequest(fmt.Sprintf("%d %s", w.Code, w.Text))
	}
	return fromAMQPErrorWithCode(err)
}

func (c *request) readGetOptions() (opts getOptions, err error) {
	b, err := c.readObjectInVHost("ackmode", "count", "encoding")
	if err != nil {
		return opts, err
	}
	if opts.count, err = b.getInt("count"); err != nil {
		return opts, badRequest(list{"not_integer", b["count"]})
	}
	if opts.mode, err = b.getString("ackmode"); err != nil || !slices.Contains(ackModes, opts.mode) {
		return opts, badRequest("Unsupported ackmode. Please use ack_requeue_true, ack_requeue_false, reject_requeue_true or reject_requeue_false.")
	}
	encoding, err := b.getString("encoding")
	if err != nil || encoding != "auto" && encoding != "base64" {
		return opts, badRequest("Unsupported encoding. Please use auto or base64.")
	}
	opts.base64, opts.truncate = encoding == "base64", -1
	if _, ok := b["truncate"]; ok {
		n, err := b.getInt("truncate")
		if err != nil {
			n, err = b.getQuantity("truncate", units.Bytes)
		}
		if err != nil || n < 0 {
			return opts, badRequest(list{"not_integer", b["truncate"]})
		}
		opts.truncate = int(min(n, maxResponsePayloadBytes))
	}
	return opts, nil
}

// fetch gets messages one by one, and returns them with the delivery ID of the last one. They stay unacknowledged.
func (c *request) fetch(g *queue.Consumer, opts getOptions) (all []object, last uint64, err error) {
	all = []object{}
	if opts.count < 0 || opts.count > maxGetMessages { // in RabbitMQ a negative count means all
		opts.count = maxGetMessages
	}
	for size := 0; int64(len(all)) < opts.count && size < maxResponsePayloadBytes; {
		m, err := c.getOne(g, opts)
		if err != nil {
			return nil, 0, err
		}
		if m == nil {
			break
		}
		all, last, size = append(all, m.object), m.id, size+m.size
	}
	return all, last, c.r.Context().Err() // a write can succeed although the client has disconnected
}

// removeFetched acknowledges or rejects the deliveries of g up to the ID last.
func removeFetched(g *queue.Consumer, last uint64, rejects bool) {
	b := queue.NewBatch()
	if rejects {
		b.Discard(g, 1, last)
	} else {
		b.Settle(g, 1, last)
	}
	b.Commit(nil) // commits to the queue's own log
}

// fetchedMessage is a message that getOne took from a queue.
type fetchedMessage struct {
	object
	id   uint64
	size int
}

// getOne gets one message. It returns nil if the queue is empty.
func (c *request) getOne(g *queue.Consumer, opts getOptions) (*fetchedMessage, error) {
	done, failed := make(chan *fetchedMessage, 1), make(chan error, 1)
	g.Queue().GetAsync(g, false, func(d queue.Delivery, remaining int, ok bool) {
		if !ok {
			done <- nil
			return
		}
		done <- &fetchedMessage{opts.messageObject(&d, remaining), d.ID, len(d.Body)}
	}, func(err error) { failed <- err })
	select {
	case m := <-done:
		return m, nil
	case err := <-failed:
		return nil, err
	case <-c.r.Context().Done():
		return nil, c.r.Context().Err()
	}
}

// messageObject formats a delivery. It copies the data, because the delivery only borrows it.
func (o *getOptions) messageObject(d *queue.Delivery, remaining int) object {
	exchange, key := message.SplitRoute(d.Route)
	p, _ := message.ParseProperties(slices.Clone(d.Props)) // validated when the message was published
	body := d.Body
	if o.truncate >= 0 && len(body) > o.truncate {
		body = body[:o.truncate]
	}
	text, encoding := string(body), "string"
	if o.base64 || !utf8.Valid(body) {
		text, encoding = base64.StdEncoding.EncodeToString(body), "base64"
	}
	return object{
		{"payload_bytes", len(d.Body)}, {"redelivered", d.Redelivered}, {"exchange", string(exchange)}, {"routing_key", string(key)},
		{"message_count", remaining}, {"properties", propertiesObject(&p)}, {"payload", text}, {"payload_encoding", encoding},
	}
}
