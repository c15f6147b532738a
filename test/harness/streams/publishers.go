package streams

import (
	"context"
	"errors"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

const (
	batchInterval = 50 * time.Millisecond
	// patience is how long the clients that move between nodes wait for a node. The other publishers
	// never give up, because late confirms are the ones most likely to be wrong.
	patience = 5 * time.Second

	publisherName = "named-publisher"
	offsetName    = "stored-offset"
)

// publisherCount returns the number of publishers that run at a time.
func (l *Load) publisherCount() int { return 2*len(l.nodes) + 1 }

// batch returns how many messages a publisher sends before it waits for their confirms.
func (l *Load) batch() int {
	return min(max(l.Rate/l.publisherCount()/int(time.Second/batchInterval), 2), 200)
}

// nextBatch waits until p may publish, and returns the number and the bodies of its next messages. These
// are the unconfirmed ones for the named publisher, if it has any. Publishers wait for slow readers, so
// that retention never removes a message that no reader has seen.
func (l *Load) nextBatch(ctx context.Context, p *publisher) (first uint32, bodies [][]byte) {
	for len(bodies) == 0 && sleep(ctx, time.Second*time.Duration(l.batch()*l.publisherCount())/time.Duration(l.Rate)) {
		l.mu.Lock()
		if first = uint32(len(p.flags)) + 1; p == l.named {
			first = p.confirmed + 1
		}
		if !l.paused && l.maxEnd < l.limit && l.unread < min(l.retained()/4, 100_000) {
			for number := first; len(bodies) < l.batch(); number++ {
				bodies = append(bodies, messageID{p.id, number}.body(l.BodyBytes))
				if int(number) > len(p.flags) {
					p.flags = append(p.flags, 0)
				}
			}
			l.maxEnd += len(bodies)
		}
		l.mu.Unlock()
	}
	return first, bodies
}

func (l *Load) newPublisher(k *task, mayHaveGaps bool) *publisher {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.addPublisher(k.description, mayHaveGaps)
}

func (l *Load) recordConfirm(k *task, p *publisher, number uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.confirm(p, number)
	k.progress++
}

// openChannel returns a channel whose connection is dropped when ctx ends.
func openChannel(ctx context.Context, url string) (*amqp.Channel, error) {
	c, err := client.DialUntil(ctx, url, 10*time.Second)
	if err != nil {
		return nil, err
	}
	return c.Channel()
}

func (l *Load) publishAMQP(ctx context.Context, k *task, n Node) error {
	ch, err := openChannel(ctx, n.URL)
	if err == nil { // a node that does not know the stream yet would confirm and drop the messages
		_, err = ch.QueueDeclarePassive(l.Stream, true, false, false, false, nil)
	}
	if err == nil {
		err = ch.Confirm(false)
	}
	if err != nil {
		return err
	}
	for p := l.newPublisher(k, true); ctx.Err() == nil; {
		first, bodies := l.nextBatch(ctx, p)
		var pending []*amqp.DeferredConfirmation
		for _, body := range bodies {
			c, err := ch.PublishWithDeferredConfirm("", l.Stream, false, false, amqp.Publishing{Body: body})
			if err != nil {
				return err
			}
			pending = append(pending, c)
		}
		for i, c := range pending {
			if acked, _ := c.WaitContext(ctx); acked {
				l.recordConfirm(k, p, first+uint32(i))
			}
		}
	}
	return ctx.Err()
}

func (l *Load) publishUnnamed(ctx context.Context, k *task, n Node) error {
	c, err := Dial(ctx, n.Address)
	if err == nil {
		err = c.DeclarePublisher(l.Stream, "")
	}
	if err != nil {
		return err
	}
	for p := l.newPublisher(k, false); err == nil; {
		first, bodies := l.nextBatch(ctx, p)
		err = errors.Join(l.publishBatch(c, k, p, first, bodies), ctx.Err())
	}
	return err
}

// dialBriefly connects a client that moves between nodes. It gives up on a frozen node.
func dialBriefly(ctx context.Context, n Node) (*Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer time.AfterFunc(patience, cancel).Stop()
	return Dial(ctx, n.Address)
}

// publishNamed starts with the first unconfirmed message, even if the stream's sequence shows that it is
// stored. The broker must drop the duplicates.
func (l *Load) publishNamed(ctx context.Context, k *task, n Node) error {
	c, err := dialBriefly(ctx, n)
	if err != nil {
		return err
	}
	c.SetTimeout(patience)
	sequence, err := c.Sequence(l.Stream, publisherName)
	if err != nil {
		return err
	}
	l.mu.Lock()
	confirmed, sent := l.named.confirmed, len(l.named.flags)
	l.mu.Unlock()
	if sequence < uint64(confirmed) || sequence > uint64(sent) {
		return violationf("the sequence is %d, but ID %d was confirmed and ID %d was sent last", sequence, confirmed, sent)
	}
	for err = c.DeclarePublisher(l.Stream, publisherName); err == nil; {
		first, bodies := l.nextBatch(ctx, l.named)
		c.SetTimeout(patience)
		err = errors.Join(l.publishBatch(c, k, l.named, first, bodies), ctx.Err())
	}
	return err
}

// publishBatch sends the bodies in two frames, so that a failure can come between them, and waits for
// their confirms.
func (l *Load) publishBatch(c *Conn, k *task, p *publisher, first uint32, bodies [][]byte) error {
	if len(bodies) == 0 {
		return nil
	}
	half := len(bodies) / 2
	if err := errors.Join(c.Publish(uint64(first), bodies[:half]...),
		c.Publish(uint64(first)+uint64(half), bodies[half:]...)); err != nil {
		return err
	}
	for number := first; number < first+uint32(len(bodies)); number++ {
		id, err := c.Confirm()
		if err != nil {
			return err
		}
		if id != uint64(number) {
			return violationf("publishing ID %d was confirmed instead of %d", id, number)
		}
		l.recordConfirm(k, p, number)
	}
	return nil
}

// tracking records the offsets that were stored under offsetName. They ascend.
type tracking struct {
	sent, stored uint64          // the last offset that was sent, and the last one that a query returned
	inDoubt      map[uint64]bool // offsets that their own connection has not read back; they may still take effect
}

// storeOffsets stores ascending offsets. The protocol does not confirm them, so an offset counts as stored
// once a query has returned it. The client changes its node regularly.
func (l *Load) storeOffsets(ctx context.Context, k *task, n Node) error {
	c, err := dialBriefly(ctx, n)
	if err != nil {
		return err
	}
	for i := 0; ; i++ {
		c.SetTimeout(patience)
		got, err := c.Offset(l.Stream, offsetName)
		if err != nil {
			return err
		}
		if err := l.recordOffset(k, got, i > 0); err != nil {
			return err
		}
		// Ending with a query leaves no offset in doubt unless a fault has interrupted the connection.
		if i == 20 || !sleep(ctx, 2*batchInterval) {
			return errors.New("the client has changed its node")
		}
		if err := c.StoreOffset(l.Stream, offsetName, l.nextOffset()); err != nil {
			return err
		}
	}
}

// nextOffset returns the offset to store next.
func (l *Load) nextOffset() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tracking.sent++
	l.tracking.inDoubt[l.tracking.sent] = true
	return l.tracking.sent
}

// recordOffset checks the result of a query. sentLast is set if the query's connection has sent the last offset.
// Only that ends the doubt: a node that has missed the commit repeats the offset.
func (l *Load) recordOffset(k *task, got uint64, sentLast bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := &l.tracking
	if got > t.sent || got < t.stored && !t.inDoubt[got] {
		return violationf("the stored offset is %d, but it was %d before and %d was sent last", got, t.stored, t.sent)
	}
	if got > t.stored {
		k.progress++
	}
	if sentLast && got == t.sent {
		delete(t.inDoubt, got)
	}
	t.stored = got
	return nil
}
