package remote

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/queue"
)

// maxReplyBytes is how many bytes of direct replies may be in flight to one node. Publishes have
// their own budget, maxInflightBytes, so unrelated traffic never causes a reply to be dropped.
const maxReplyBytes = 16 << 20

// Reply forwards a direct reply to a channel on the node. The reply is dropped if the node is down
// or maxReplyBytes is reached: as on a standalone node, a responder never waits for the requester.
func (c *Client) Reply(to []byte, content queue.Content) {
	c.mu.Lock()
	fits := c.replyBytes < maxReplyBytes
	c.mu.Unlock()
	if fits {
		c.sendTracked(msgDirectReply, inflightBatch{isReply: true}, func(dst []byte) []byte {
			return appendContent(codec.AppendBytes(dst, to), &content)
		})
	}
}

// HasReplyConsumer asks whether a channel on the node consumes direct replies under that name. The
// result is false if the node is down.
func (c *Client) HasReplyConsumer(to string, reply func(bool)) {
	c.mu.Lock()
	c.lastNumber++
	number, up := c.lastNumber, c.up
	if up {
		c.requests[number] = pendingRequest{remote: &remoteQueue{Client: c},
			reply: func(_, consumers int, err error) { reply(err == nil && consumers > 0) }}
	}
	c.mu.Unlock()
	if !up {
		reply(false)
		return
	}
	_ = c.sender.Send(msgReplyLookup, func(dst []byte) []byte {
		return codec.AppendBytes(binary.AppendUvarint(dst, number), to)
	})
}
