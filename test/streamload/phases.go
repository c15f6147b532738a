package streamload

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"time"
)

// DefaultWindow is the most messages that a publisher leaves unconfirmed.
const DefaultWindow = 10_000

const (
	credit = 10 // chunks in flight to a consumer

	sectionHeader = 8                 // bytes before the body of a message
	sequenceAt    = sectionHeader + 8 // position of the sequence number in a message
)

// message returns an AMQP 1.0 message with one data section. The body starts like those of
// `leveret bench`, with a run, a producer, a sequence number and a time, so that tool can verify it too.
func message(size int) []byte {
	m := frame{0x00, 0x53, 0x75, 0xb0}.u32(size).u32(1).u32(0).u64(0).u64(int(time.Now().UnixNano()))
	for len(m) < sectionHeader+size {
		m = m.u8(byte(rand.Uint32()))
	}
	return m
}

// write publishes the load and returns the confirm latency of each frame.
func write(c *conn, stream string, l Load) ([]time.Duration, error) {
	if err := c.call(keyDeclarePublisher, frame{}.u8(0).text("").text(stream)); err != nil {
		return nil, err
	}
	var latencies []time.Duration
	inFlight := make(chan time.Time, max(1, cmp.Or(l.Window, DefaultWindow)/l.Batch))
	done := make(chan error, 1)
	go func() { // every return below waits for this goroutine
		done <- confirms(c, l.Messages, l.Batch, func() { latencies = append(latencies, time.Since(<-inFlight)) })
	}()
	m, f, start := message(l.Size), frame{}, time.Now()
	for id := 0; id < l.Messages; {
		if l.Rate > 0 {
			time.Sleep(time.Until(start.Add(time.Duration(id) * time.Second / time.Duration(l.Rate))))
		}
		f = f.begin(keyPublish).u8(0).u32(l.Batch)
		for range l.Batch {
			be.PutUint64(m[sequenceAt:], uint64(l.First+id))
			id++
			f = append(f.u64(id).u32(len(m)), m...)
		}
		select {
		case inFlight <- time.Now():
		case err := <-done:
			return latencies, err
		}
		if err := c.send(f); err != nil {
			c.Close()
			err = errors.Join(err, <-done)
			return latencies, err
		}
	}
	err := <-done
	return latencies, err
}

// confirms waits until each id from 1 to n is confirmed once, and calls batchDone after every batch of them.
func confirms(c *conn, n, batch int, batchDone func()) error {
	seen := make([]bool, n+1)
	for count := 0; count < n; {
		r, err := c.expect(keyConfirm)
		if err != nil {
			return fmt.Errorf("after %d confirms: %w", count, err)
		}
		r.take(1)
		for k := r.u32(); k > 0; k-- {
			id := r.u64()
			if id < 1 || id > n || seen[id] {
				return fmt.Errorf("unknown or repeated confirm %d", id)
			}
			seen[id] = true
			if count++; count%batch == 0 {
				batchDone()
			}
		}
	}
	return nil
}

// read consumes n messages from the first offset.
func read(c *conn, stream string, n, size int) error {
	const first = 1 // the offset type
	if err := c.call(keySubscribe, frame{}.u8(0).text(stream).u16(first).u16(credit).u32(0)); err != nil {
		return err
	}
	more := frame{}.begin(keyCredit).u8(0).u16(1)
	for next := 0; next < n; {
		r, err := c.expect(keyDeliver)
		if err == nil {
			err = c.send(more)
		}
		if err == nil {
			r.take(1)
			next, err = checkChunk(r, next, size)
		}
		if err != nil {
			return fmt.Errorf("at message %d: %w", next, err)
		}
	}
	return nil
}

// checkChunk checks the CRC, and that the chunk starts at offset next. Unless size is 0, it also
// checks each message's size and sequence number. It returns the offset after the chunk.
func checkChunk(r fields, next, size int) (int, error) {
	r.take(2) // magic and version, chunk type
	entries, records := r.u16(), r.u32()
	r.take(16) // timestamp, epoch
	offset, sum, length := r.u64(), r.u32(), r.u32()
	r.take(8) // trailer length, filter size, reserved
	data := fields{b: r.take(length)}
	switch {
	case r.short || int(crc32.ChecksumIEEE(data.b)) != sum:
		return next, errors.New("short chunk or wrong CRC")
	case offset != next:
		return next, fmt.Errorf("the chunk starts at offset %d", offset)
	case size == 0:
		return next + records, nil
	}
	for range entries {
		m := data.take(data.u32())
		if len(m) != sectionHeader+size {
			return next, errors.New("wrong message size")
		}
		if got := int(be.Uint64(m[sequenceAt:])); got != next {
			return next, fmt.Errorf("lost, repeated or out of order: got %d", got)
		}
		next++
	}
	return next, nil
}
