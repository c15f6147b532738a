package mgmt

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

func (c *request) publish() error {
	b, err := c.readObject("routing_key", "properties", "payload", "payload_encoding")
	if err != nil {
		return err
	}
	m, err := c.parsePublish(b)
	if err != nil {
		return err
	}
	s, err := c.openConnectionSession()
	if err != nil {
		return err
	}
	defer s.Close()
	if _, exists := c.broker().Views.Exchange(c.vhost(), m.exchange); !exists && c.srv.isRabbitMQ4() {
		return notFoundBecause("exchange_not_found")
	}
	routed, err := c.publishConfirmed(s, m)
	if err != nil {
		return err
	}
	return c.respond(object{{"routed", routed}})
}

// publishRequest is a message to publish.
type publishRequest struct {
	exchange, key string
	properties    []byte // in AMQP encoding
	payload       []byte
	native        []byte // the envelope of a republished message; see queue.Content.Native
}

func (c *request) parsePublish(b jsonBody) (m publishRequest, err error) {
	m.exchange = c.exchangeName()
	if m.key, err = b.getString("routing_key"); err != nil {
		return m, err
	}
	if len(m.key) > maxNameBytes || len(m.exchange) > maxNameBytes {
		return m, badRequest("routing_key is longer than 255 bytes")
	}
	given := jsonBody{}
	if string(b["properties"]) != "[]" {
		if given, err = parseObject(b["properties"]); err != nil {
			return m, err
		}
	}
	p, err := broker.ParseProperties(given)
	if err = cmp.Or(err, broker.CheckIntegers("headers", given["headers"])); err != nil {
		return m, err
	}
	m.properties = p.Append(nil)
	text, err := b.getString("payload")
	if err != nil {
		return m, badRequest("payload_not_string")
	}
	encoding, err := b.getString("payload_encoding")
	if err == nil {
		m.payload, err = decodePayload(text, encoding)
	}
	return m, err
}

func decodePayload(text, encoding string) ([]byte, error) {
	switch {
	case encoding == "string":
		return []byte(text), nil
	case encoding != "base64":
		return nil, badRequest(list{"unsupported_encoding", encoding})
	}
	raw, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, badRequest(list{"not_base64", fmt.Sprintf("%.1024s", text)})
	}
	return raw, nil
}

// returnFlag records whether a message was returned as unroutable.
type returnFlag bool

// Return implements broker.Returner.
func (r *returnFlag) Return(message.Code, string, queue.Content) { *r = true }

// publishConfirmed publishes a message and waits for its confirm. routed is false if the message
// was not routed to any queue.
func (c *request) publishConfirmed(s *broker.Session, m publishRequest) (routed bool, err error) {
	if err := c.broker().Limits.CheckPropertiesSize(m.properties); err != nil {
		return false, err
	}
	var wasReturned returnFlag
	ready := make(chan struct{}, 1)
	p := s.NewPublisher(1, &wasReturned)
	defer p.Close()
	p.SelectConfirms(func() {
		select {
		case ready <- struct{}{}:
		default:
		}
	})
	view, err := message.ScanProperties(m.properties)
	if err != nil {
		return false, fromAMQPErrorWithCode(err)
	}
	pub := message.Publish{Exchange: []byte(m.exchange), RoutingKey: []byte(m.key),
		Route: message.AppendRoute(nil, m.exchange, m.key), Mandatory: true}
	if err := c.waitForDiskSpace(s, p, len(m.payload)); err != nil {
		return false, err
	}
	if err := p.PublishNative(&pub, m.properties, &view, m.native, m.payload, nil); err != nil {
		return false, fromAMQPErrorWithCode(err)
	}
	acked, err := c.waitForConfirm(p, ready)
	if err != nil {
		return false, err
	}
	if !acked {
		return false, c.rejectedError(m)
	}
	return !bool(wasReturned), nil
}

// rejectedError returns RabbitMQ's error for a message that a queue rejected. The explanation names
// a missing majority, or the unreachable node of a target queue.
func (c *request) rejectedError(m publishRequest) error {
	err := badRequest("rejected Unable to publish message. Check queue limits.").(*apiError)
	p, _ := message.ParseProperties(slices.Clone(m.properties)) // already validated
	r, _ := c.broker().TraceRoute(c.vhost(), m.exchange, m.key, p.Headers)
	if c.broker().Nodes.MayMissDefinitions() && (m.exchange != "" || len(r.Queues) == 0) {
		return &fieldError{apiError: err,
			text: "this node cannot reach a majority of the cluster and may lack bindings; publish through another node"}
	}
	if c.srv.isStandalone() || len(r.Queues) == 0 {
		return err
	}
	unreachable := c.srv.peerNames()
	c.queryPeers("/api/version", "", false, func(node string, _ []byte) {
		unreachable = slices.DeleteFunc(unreachable, func(other string) bool { return other == node })
	})
	for _, name := range r.Queues {
		if q, ok := c.broker().Views.Queue(c.vhost(), name); ok &&
			slices.Contains(unreachable, c.broker().Nodes.LeaderOf(&q.Queue)) {
			return &fieldError{apiError: err,
				text: fmt.Sprintf("queue %s is on node %s, which is unreachable; the queue rejects messages until that node is back", name, c.broker().Nodes.LeaderOf(&q.Queue))}
		}
	}
	return err
}

// confirmTimeout limits the wait for a confirm. A replicated queue cannot confirm while it has no
// quorum.
const confirmTimeout = 10 * time.Second

// waitForConfirm commits a message and waits for its confirm. acked is false if a queue rejected
// the message. A signal on ready does not guarantee a confirm, because the message may become
// durable before the definition of its queue does.
func (c *request) waitForConfirm(p *broker.Publisher, ready <-chan struct{}) (acked bool, err error) {
	due, confirmed := p.Flush(), false
	timeout := time.After(confirmTimeout)
	for {
		if due {
			p.Confirms().Take(func(_ uint64, _, ack bool) { confirmed, acked = true, ack })
		}
		if confirmed {
			return acked, nil
		}
		select {
		case <-ready:
			due = true
		case <-timeout:
			return false, unavailable("no publisher confirm within 10 seconds; the message may still arrive. A replicated queue cannot confirm while a majority of its replicas is unreachable")
		case <-c.r.Context().Done():
			return false, c.r.Context().Err()
		}
	}
}

// waitForDiskSpace blocks until it has reserved disk space for a message of the given size.
func (c *request) waitForDiskSpace(s *broker.Session, p *broker.Publisher, size int) error {
	for {
		if reserved, err := p.Reserve(size); reserved || err != nil {
			return fromAMQPErrorWithCode(err)
		}
		s.WaitForDisk(c.r.Context().Done())
		if err := c.r.Context().Err(); err != nil {
			return err
		}
	}
}
