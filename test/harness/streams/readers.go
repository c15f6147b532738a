package streams

import (
	"context"
	"errors"
	"math"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/streamtest"
)

const prefetch = 500

func (l *Load) readForever(ctx context.Context, k *task, n Node) error {
	return l.readChunks(ctx, k, n, math.MaxUint64)
}

func (l *Load) readAMQP(ctx context.Context, k *task, n Node) error {
	return l.readDeliveries(ctx, k, n, math.MaxUint64)
}

// readChunks reads with the stream protocol from the reader's offset until it reaches end.
func (l *Load) readChunks(ctx context.Context, k *task, n Node, end uint64) error {
	dial := Dial
	if l.Sendfile {
		dial = streamtest.DialVerifying
	}
	c, err := dial(ctx, n.Address)
	if err == nil {
		err = c.Subscribe(0, l.Stream, uint64(l.offsetOf(k)))
	}
	if err != nil {
		return err
	}
	l.countSession(k)
	for isFirst := true; k.progress < end; isFirst = false {
		chunk, err := c.Next()
		if err != nil {
			return err
		}
		offset, bodies := l.numberOf(k, int64(chunk.Offset)), chunk.Bodies
		if isFirst && offset < k.progress { // the first chunk may start before the requested offset
			skipped := min(k.progress-offset, uint64(len(bodies)))
			offset, bodies = offset+skipped, bodies[skipped:]
		}
		if err := l.recordRead(k, offset, bodies...); err != nil {
			return err
		}
	}
	return nil
}

// readDeliveries is readChunks for AMQP 0-9-1.
func (l *Load) readDeliveries(ctx context.Context, k *task, n Node, end uint64) error {
	ch, err := openChannel(ctx, n.URL)
	if err == nil {
		err = ch.Qos(prefetch, 0, false)
	}
	if err != nil {
		return err
	}
	deliveries, err := ch.Consume(l.Stream, "", false, false, false, false, amqp.Table{"x-stream-offset": l.offsetOf(k)})
	if err != nil {
		return err
	}
	l.countSession(k)
	for k.progress < end {
		d, open := <-deliveries
		if !open {
			return errors.New("the consumer was cancelled or disconnected")
		}
		offset, ok := d.Headers["x-stream-offset"].(int64)
		if !ok {
			return violationf("a delivery has no offset in its headers %v", d.Headers)
		}
		if err := l.recordRead(k, l.numberOf(k, offset), d.Body); err != nil {
			return err
		}
		if d.DeliveryTag%(prefetch/10) == 0 {
			_ = d.Ack(true) // an error closes deliveries
		}
	}
	return nil
}

// offsetOf returns the offset at which a reader continues.
func (l *Load) offsetOf(k *task) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.numbering.Offset(int64(k.progress))
}

// numberOf returns the ledger's number for the next offset that a reader has got.
func (l *Load) numberOf(k *task, offset int64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.rewound {
		l.numbering.Learn(int64(k.progress), offset)
	}
	return uint64(l.numbering.Number(offset))
}

func (l *Load) countSession(k *task) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k.sessions++
}

// recordRead checks the consecutive messages that a reader got from offset on.
func (l *Load) recordRead(k *task, offset uint64, bodies ...[]byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if offset < k.progress || offset > k.progress && int(offset) > l.maxEnd-l.retained() {
		return violationf("got offset %d instead of %d; the stream has at most %d offsets", offset, k.progress, l.maxEnd)
	}
	for _, body := range bodies {
		m, intact := parseID(body, l.BodyBytes)
		if !intact {
			return violationf("offset %d has a body that was never published: %d bytes, %.40q", offset, len(body), body)
		}
		if err := l.record(offset, m); err != nil {
			return violation{err}
		}
		offset++
		k.progress = offset
	}
	return nil
}
