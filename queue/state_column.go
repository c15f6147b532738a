package queue

// column maps sequence numbers to non-zero values of 4 bytes. It extends the index with data that
// only some queues need. The zero value is empty.
type column struct {
	blocks window[columnBlock]
	n      int               // number of values
	spare  *[blockLen]uint32 // saves an allocation per message when the queue holds one at a time
}

// columnBlock holds the values of blockLen consecutive sequence numbers.
type columnBlock struct {
	values *[blockLen]uint32
	live   int
}

// get returns the value of seq, or 0.
func (c *column) get(seq uint64) uint32 {
	if b := c.blocks.at(seq >> blockShift); b != nil && b.values != nil {
		return b.values[seq&blockMask]
	}
	return 0
}

// set sets the value of seq to v, which must not be 0.
func (c *column) set(seq uint64, v uint32) {
	b := c.blocks.at(seq >> blockShift)
	if b == nil || b.values == nil {
		if c.spare == nil {
			c.spare = new([blockLen]uint32)
		}
		c.blocks.set(seq>>blockShift, columnBlock{values: c.spare})
		b, c.spare = c.blocks.at(seq>>blockShift), nil
	}
	if b.values[seq&blockMask] == 0 {
		b.live++
		c.n++
	}
	b.values[seq&blockMask] = v
}

// remove removes the value of seq, if it has one.
func (c *column) remove(seq uint64) {
	b := c.blocks.at(seq >> blockShift)
	if b == nil || b.values == nil || b.values[seq&blockMask] == 0 {
		return
	}
	b.values[seq&blockMask] = 0
	c.n--
	if b.live--; b.live == 0 {
		c.spare = b.values
		c.blocks.drop(seq >> blockShift)
	}
}
