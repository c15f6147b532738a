package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// amqp10Workloads returns the workloads whose clients use AMQP 1.0. The rules of load apply, with the outcome accepted
// as the confirm and first-acquirer as the flag. The bare message must also arrive byte for byte.
func amqp10Workloads() []workload {
	grouped := quorumWorkload("load.amqp10.grouped")
	grouped.grouped, grouped.arguments["x-group-by"], grouped.arguments["x-group-mode"] = true, "group-id", "ordered"
	all := []workload{
		quorumWorkload("load.amqp10.quorum"),
		{queue: "load.amqp10.mirrored", replicas: 3, available: true},
		{queue: "load.amqp10.classic"},
		grouped,
		{queue: "load.amqp10.dead", arguments: quorumArguments(3), replicas: 3, source: "load.amqp10.expiring",
			sourceArguments: amqp.Table{"x-message-ttl": 500, "x-dead-letter-exchange": "",
				"x-dead-letter-routing-key": "load.amqp10.dead", "x-queue-type": "quorum",
				"x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}},
	}
	for i := range all {
		all[i].amqp10 = true
	}
	return all
}

// withSession is withChannel for AMQP 1.0. Only the end of ctx interrupts a call that the node never answers.
func withSession(ctx context.Context, url string, use func(s *amqp10test.Session)) {
	nc, err := testkit.Dial(url[strings.LastIndexByte(url, '@')+1:])
	if err != nil {
		return
	}
	defer context.AfterFunc(ctx, func() { nc.Close() })()
	o := amqp10test.Guest
	o.Timeout = 24 * time.Hour
	if c, err := amqp10test.Open(nc, o); err == nil {
		use(c.Begin())
		defer time.AfterFunc(time.Second, func() { nc.Close() }).Stop() // a frozen node does not answer
		c.Close()
	}
}

// amqp10Message returns the message that a link publishes with a number. See workHeaders for its group.
func (l *load) amqp10Message(channel, number int) amqp10test.Message {
	return amqp10test.Message{ID: fmt.Sprint(channel, number), GroupID: fmt.Sprint(channel, "-", number%16),
		Body: string(l.body(number))}
}

// publishAMQP10 publishes until the link fails.
func (l *load) publishAMQP10(ctx context.Context, s *amqp10test.Session, node int) {
	link, err := s.Sender("/queues/" + l.routingKey())
	if err != nil {
		return
	}
	l.publishBatches(ctx, node, func(channel int, numbers []int) (ok bool) {
		var ids []uint32
		for _, number := range numbers {
			id, err := link.Send(l.amqp10Message(channel, number).Encode())
			if err != nil {
				break
			}
			ids = append(ids, id)
		}
		ok = len(ids) == len(numbers)
		for i, id := range ids {
			err := link.Outcome(id)
			if _, refused := errors.AsType[*amqp10test.NotAccepted](err); err == nil {
				l.recordConfirm(numbers[i])
			} else if !refused {
				ok = false
			}
		}
		return ok
	})
}

// consumeAMQP10 takes messages until the link fails or a backlog is wanted. It grants one credit for each outcome.
func (l *load) consumeAMQP10(s *amqp10test.Session) {
	subscribed := time.Now()
	link, err := s.Receiver("/queues/" + l.queue)
	if err != nil {
		return
	}
	link.Grant(window)
	defer func() { l.consumerEnded.Store(l.now()) }()
	const proofInterval = 250 * time.Millisecond
	var acked []ackSpan
	last := map[int]int{}
	for proven := time.Now(); !l.backlog.Load(); {
		if len(acked) > 0 && time.Since(proven) > proofInterval {
			if s.Request("GET", "/queues/"+l.queue, nil) != nil {
				return
			}
			l.recordAcks(acked)
			acked, proven = acked[:0], time.Now()
		}
		received, err := link.ReceiveWithin(proofInterval)
		if err == amqp10test.ErrTimeout {
			continue
		} else if err != nil {
			if strings.HasPrefix(err.Error(), "the server ") { // the client has noticed a protocol violation
				l.t.Errorf("%s: %v", l.queue, err)
			}
			return
		}
		d := amqp.Delivery{MessageId: received.ID, Body: []byte(received.Body), Redelivered: received.Redelivered,
			Headers: amqp.Table{keyHeader: received.GroupID}}
		l.checkWork(&d, subscribed)
		h, known := l.recordDelivery(&d, last)
		var channel int
		_, _ = fmt.Sscan(received.ID, &channel) // recordDelivery has checked the ID
		if known && !bytes.Equal(received.Bare, l.amqp10Message(channel, int(h.number)).Bare()) {
			l.t.Errorf("%s: the bare message %q has changed to %x", l.queue, received.ID, received.Bare)
		}
		if rand.IntN(100) == 0 {
			link.Settle(received, wire.Released)
		} else {
			if l.grouped {
				l.order.ack(keyOf(&d))
			}
			if link.Settle(received, wire.Accepted); known && l.available {
				acked = append(acked, h)
			}
		}
		link.Grant(1)
	}
}
