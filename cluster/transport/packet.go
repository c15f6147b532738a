package transport

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

const (
	maxPacketSize     = 64 << 10 // bytes
	packetQueueLength = 256      // per destination, and for received packets
	senderIdleTimeout = time.Minute
	maxPacketConnAge  = 30 * time.Second // then redial: a write-only connection can fail unnoticed
)

// Packet is a one-way message with best-effort delivery.
type Packet struct {
	From Hello
	Body []byte // owned by the receiver
	At   time.Time
}

// packetQueues holds received and outgoing packets. Each destination address has a queue and a
// goroutine, packetSendLoop. Packets that do not fit into a queue are dropped.
type packetQueues struct {
	received chan Packet
	mu       sync.Mutex // guards outgoing
	outgoing map[string]chan []byte
}

func (ps *packetQueues) init() {
	ps.received, ps.outgoing = make(chan Packet, packetQueueLength), map[string]chan []byte{}
}

// Packets returns the channel of received packets. Packets are dropped while it is full.
func (t *Transport) Packets() <-chan Packet { return t.packets.received }

// SendPacket queues a copy of body, up to 64 KiB, and never blocks. Delivery is not guaranteed. It
// returns an error only if body is too long or the Transport is closed.
func (t *Transport) SendPacket(address string, body []byte) error {
	if len(body) > maxPacketSize {
		return fmt.Errorf("packet of %d bytes exceeds the limit of %d", len(body), maxPacketSize)
	}
	framed := binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(body)), uint32(len(body)))
	framed = append(framed, body...)
	t.mu.Lock() // so that no goroutine starts after Close
	defer t.mu.Unlock()
	if t.ctx.Err() != nil {
		return net.ErrClosed
	}
	ps := &t.packets
	ps.mu.Lock()
	defer ps.mu.Unlock()
	queue := ps.outgoing[address]
	if queue == nil {
		queue = make(chan []byte, packetQueueLength)
		ps.outgoing[address] = queue
		t.tasks.Go(func() { t.packetSendLoop(address, queue) }) // exits on Close or when idle
	}
	select {
	case queue <- framed:
	default:
	}
	return nil
}

// packetSendLoop dials address and writes the packets from queue. A batch is dropped if the dial or
// the write fails.
func (t *Transport) packetSendLoop(address string, queue chan []byte) {
	var c *Conn
	var since time.Time
	stopAfter := func() bool { return true } // cancels the AfterFunc that closes c on Close
	drop := func() {
		if stopAfter(); c != nil {
			closeNow(c.Conn)
			c = nil
		}
	}
	defer drop()
	for {
		batch := t.packets.nextBatch(t.ctx, address, queue)
		if batch == nil {
			return
		}
		if time.Since(since) > maxPacketConnAge {
			drop()
		}
		if c == nil {
			conn, err := t.dial(t.ctx, address, ForPackets)
			if err != nil {
				clocks.Sleep(minDialBackoff, t.ctx.Done()) // packets queued meanwhile go into the next attempt
				continue
			}
			since = time.Now()
			c, stopAfter = conn, context.AfterFunc(t.ctx, func() { closeNow(conn.Conn) })
		}
		if err := c.SetWriteDeadline(time.Now().Add(handshakeTimeout)); err == nil {
			if _, err = batch.WriteTo(c.Conn); err == nil {
				continue
			}
		}
		drop()
	}
}

// nextBatch waits for a packet and returns all queued packets. It returns nil if ctx is canceled or
// the queue was idle for senderIdleTimeout; an idle queue is also unregistered.
func (ps *packetQueues) nextBatch(ctx context.Context, address string, queue chan []byte) (batch net.Buffers) {
	idle := time.NewTimer(senderIdleTimeout)
	defer idle.Stop()
	select {
	case one := <-queue:
		batch = append(batch, one)
	case <-ctx.Done():
		return nil
	case <-idle.C:
		ps.mu.Lock()
		defer ps.mu.Unlock()
		if len(queue) == 0 {
			delete(ps.outgoing, address)
			return nil
		}
	}
	for n := len(queue); n > 0; n-- {
		batch = append(batch, <-queue)
	}
	return batch
}

// receivePackets reads packets until the connection ends.
func (t *Transport) receivePackets(c *Conn) error {
	stop := context.AfterFunc(t.ctx, func() { closeNow(c.Conn) })
	defer stop()
	defer closeNow(c.Conn)
	r := bufio.NewReaderSize(c.Conn, 4+maxPacketSize)
	for {
		header, err := r.Peek(4)
		if err != nil {
			return nil // the sender may close at any time
		}
		n := int(binary.BigEndian.Uint32(header))
		if n > maxPacketSize {
			return fmt.Errorf("%s sent a packet of %d bytes, which exceeds the limit of %d", c.Hello.Name, n,
				maxPacketSize)
		}
		complete, err := r.Peek(4 + n)
		if err != nil {
			return nil
		}
		select {
		case t.packets.received <- Packet{From: c.Hello, Body: append([]byte(nil), complete[4:]...), At: time.Now()}:
		default: // queue full; drop the packet
		}
		r.Discard(4 + n) // cannot fail after Peek
	}
}
