package bench

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/leveretmq/leveret/internal/stream/entries"
	sp "github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// subscribe implements open for the stream protocol. It fixes the starting offsets before any producer
// starts, but grants no credit yet. A stream's index in queues is its subscription ID.
func (c *consumer) subscribe(p *plan, from sp.OffsetType) error {
	for id, q := range c.queues {
		if _, err := c.conn.request(subscribeRequest(id, p.queues[q], from, 0)); err != nil {
			return fmt.Errorf("stream %q: %w", p.queues[q], err)
		}
	}
	c.conn.scan.before, c.conn.scan.after = c.beforeRead, c.afterRead
	return nil
}

// grantInitialCredit implements consume for the stream protocol.
func (c *consumer) grantInitialCredit() error {
	var frames []byte
	for id := range c.queues {
		frames = appendCredit(frames, id, c.load.Prefetch)
	}
	return c.conn.write(frames)
}

func appendCredit(dst []byte, subscription, chunks int) []byte {
	return sp.Begin(dst, sp.Credit, 1).Uint8(uint8(subscription)).Uint16(uint16(chunks)).End()
}

// readChunks implements read for the stream protocol. The caller holds mu.
func (c *consumer) readChunks() error {
	for {
		key, d, err := c.conn.receiveCommand()
		switch {
		case errors.Is(err, errClosed):
			return nil
		case err != nil:
		case key == sp.Deliver:
			err = c.handleChunk(d)
		case key == sp.Credit|sp.Response:
			err = fmt.Errorf("credit: %w", codeError(d.Code()))
		}
		if err != nil {
			return err
		}
	}
}

// handleChunk verifies a chunk's CRC and messages, and returns its credit.
func (c *consumer) handleChunk(d *sp.Decoder) error {
	c.queue = int(d.Uint8())
	chunk := d.Chunk()
	if d.Err() != nil {
		return fmt.Errorf("the broker sent an invalid chunk at offset %d: %w", chunk.Offset, d.Err())
	}
	c.acks = appendCredit(c.acks, c.queue, 1)
	data := chunk.Data[0]
	for range chunk.Entries {
		e, size, ok := entries.Cut(data)
		if !ok {
			return fmt.Errorf("the broker sent a chunk at offset %d with fewer than %d entries", chunk.Offset,
				chunk.Entries)
		}
		data = data[size:]
		body, ok := c.bodyOf(e)
		c.isExpected = ok || c.drainOnly
		if !ok {
			c.verifier.Foreign += uint64(e.Count)
		} else if len(body) >= stampSize {
			c.observe(body)
		}
		if c.pending += uint64(e.Count); c.isExpected {
			c.pendingExpected += uint64(e.Count)
		}
	}
	return nil
}

// bodyOf returns the body of an entry that this tool may have published. With the stream protocol, the
// body is the only section. With AMQP 0-9-1, the broker puts other sections before it, so the body is
// found by its size.
func (c *consumer) bodyOf(e entries.Entry) (body []byte, ok bool) {
	m, size := e.Data, c.load.Size
	start := len(m) - size
	switch {
	case e.IsSubBatch:
	case c.drainOnly && len(m) >= sectionHeaderBytes+stampSize && string(m[:4]) == dataSection32:
		return m[sectionHeaderBytes:], true
	case start >= 8 && string(m[start-8:start-4]) == dataSection32 && int(binary.BigEndian.Uint32(m[start-4:])) == size,
		start >= 5 && string(m[start-5:start-1]) == dataSection8 && int(m[start-1]) == size:
		return m[start:], true
	}
	return nil, false
}
