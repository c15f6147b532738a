package frontend

// SkipDelayedAck is called after a read to which the server will not respond. After the server has written, its kernel
// expects a response and delays the TCP acknowledgement for 40 ms. A client that uses Nagle's algorithm would hold back
// its next frame for that long. The call makes a system call only if there has been output since the last one.
func (c *Conn) SkipDelayedAck() {
	if n := c.out.counts(); n.Pending == 0 && n.Writes != c.ackedAtWrites {
		c.ackedAtWrites = n.Writes
		c.in.sendAck()
	}
}
