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

// keyColumn maps sequence numbers to the hash of a key, and to the fingerprint of the selector that produced it. The
// zero value is empty.
type keyColumn struct{ fingerprints, low, high column }

// add records the key of a message that has none yet. It ignores a fingerprint of 0.
func (c *keyColumn) add(seq uint64, fingerprint uint32, hash uint64) {
	if fingerprint == 0 {
		return
	}
	c.fingerprints.set(seq, fingerprint)
	if low := uint32(hash); low != 0 {
		c.low.set(seq, low)
	}
	if high := uint32(hash >> 32); high != 0 {
		c.high.set(seq, high)
	}
}

// get returns the key of seq, or zeros.
func (c *keyColumn) get(seq uint64) (fingerprint uint32, hash uint64) {
	return c.fingerprints.get(seq), uint64(c.high.get(seq))<<32 | uint64(c.low.get(seq))
}

// take removes and returns the hash of seq if it has the given fingerprint.
func (c *keyColumn) take(seq uint64, fingerprint uint32) (hash uint64, ok bool) {
	stored, hash := c.get(seq)
	if ok = stored != 0 && stored == fingerprint; ok {
		c.remove(seq)
	}
	return hash, ok
}

func (c *keyColumn) remove(seq uint64) {
	if !c.isEmpty() {
		c.fingerprints.remove(seq)
		c.low.remove(seq)
		c.high.remove(seq)
	}
}

func (c *keyColumn) isEmpty() bool { return c.fingerprints.n == 0 }
