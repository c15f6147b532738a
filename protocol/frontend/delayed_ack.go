package frontend

import "time"

// After the server has written, its kernel expects a response to the next input, and delays the TCP acknowledgement
// for 40 ms. If there is no response, as to a consumer's ack, a client that uses Nagle's algorithm holds back its next
// frame for that long. An immediate acknowledgement costs a system call and a packet, so a connection gets them only
// after a silence that looks like such a delay.

const (
	minAckDelay = 35 * time.Millisecond
	maxAckDelay = 250 * time.Millisecond
	// quickAcksPerDelay limits the cost for a client whose silence had another cause.
	quickAcksPerDelay = 1000
)

// delayedAcks is owned by the reader.
type delayedAcks struct {
	silentSince   time.Time // when the reader finished its last input; zero until then
	silentWrites  uint64    // Writer.writes at that time
	quickAcks     int       // how many more acknowledgements are sent without the protocol's request
	ackedAtWrites uint64    // Writer.writes when SkipDelayedAck last took effect
}

// beforeRead serves Socket.flush.
func (c *Conn) beforeRead() {
	d := &c.delayedAcks
	finished := d.silentSince.IsZero()
	if finished && d.quickAcks > 0 {
		c.SkipDelayedAck()
	}
	if c.out.Flush(); finished {
		d.silentSince, d.silentWrites = time.Now(), c.out.counts().Writes
	}
}

// afterRead serves Socket.onInput.
func (c *Conn) afterRead() {
	d := &c.delayedAcks
	silence := time.Since(d.silentSince)
	if silence >= minAckDelay && silence <= maxAckDelay && c.out.counts().Writes == d.silentWrites {
		d.quickAcks = quickAcksPerDelay
	}
	d.silentSince = time.Time{}
}

// SkipDelayedAck acknowledges input to which the server will not respond. It makes a system call only if there has
// been output since the last one. A protocol calls it if even one delay is too much.
func (c *Conn) SkipDelayedAck() {
	d := &c.delayedAcks
	if n := c.out.counts(); n.Pending == 0 && n.Writes != d.ackedAtWrites {
		d.ackedAtWrites, d.quickAcks = n.Writes, max(d.quickAcks-1, 0)
		c.in.sendAck()
	}
}
