package bench

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	sp "github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// createStreams creates the plan's streams or its super stream. It fails if one exists, so that a run
// never deletes messages that it did not publish.
func (f *flow) createStreams(c *conn) error {
	var arguments sp.Properties
	for _, pair := range f.o.Routing.QueueArgs {
		key, value, _ := strings.Cut(pair, "=")
		arguments = append(arguments, sp.Property{Key: strings.TrimPrefix(key, "x-"), Value: value})
	}
	if n := f.o.Stream.Replicas; n > 0 {
		arguments = append(arguments, sp.Property{Key: "initial-cluster-size", Value: strconv.Itoa(n)})
	}
	return f.forEachStream(c, func(name string) sp.Frame {
		if f.superStream == "" {
			return beginRequest(sp.Create).Text(name).Properties(arguments)
		}
		keys := queueNames("%d", len(f.plan.queues))
		return beginRequest(sp.CreateSuperStream).Text(name).Texts(f.plan.queues).Texts(keys).Properties(arguments)
	})
}

// deleteStreams deletes what createStreams created.
func (f *flow) deleteStreams(c *conn) error {
	key := sp.Delete
	if f.superStream != "" {
		key = sp.DeleteSuperStream
	}
	return f.forEachStream(c, func(name string) sp.Frame { return beginRequest(key).Text(name) })
}

// forEachStream sends a request for the super stream, or else one for each stream.
func (f *flow) forEachStream(c *conn, request func(name string) sp.Frame) error {
	names := f.plan.queues
	if f.superStream != "" {
		names = []string{f.superStream}
	}
	for _, name := range names {
		if _, err := c.request(request(name)); err != nil {
			return fmt.Errorf("stream %q: %w", name, err)
		}
	}
	return nil
}

// streamBacklog returns the number of deliveries that the consumers get from the messages that the
// streams hold now.
func (f *flow) streamBacklog(ctx context.Context) (total uint64, err error) {
	readers := f.readers()
	for q, name := range f.plan.queues {
		err := f.withConn(ctx, func(c *conn) error {
			_ = c.net.SetReadDeadline(time.Now().Add(f.o.Length.Grace)) // the read reports a timeout
			n, err := streamLength(c, name)
			total += n * readers[q]
			return err
		})
		if err != nil {
			return 0, fmt.Errorf("stream %q: %w", name, err)
		}
	}
	return total, nil
}

// streamLength returns the number of offsets in a stream. RabbitMQ 4.2 reports only where the last
// chunk starts, so streamLength reads that chunk.
func streamLength(c *conn, name string) (uint64, error) {
	d, err := c.request(beginRequest(sp.StreamStats).Text(name))
	if err != nil {
		return 0, err
	}
	stats := map[string]uint64{}
	for range d.Count(2 + 8) {
		key := d.Text()
		stats[key] = d.Uint64()
	}
	if stats["committed_chunk_id"] > math.MaxInt64 || d.Err() != nil { // -1 means that the stream is empty
		return 0, d.Err()
	}
	if _, err := c.request(subscribeRequest(0, name, sp.OffsetLast, 1)); err != nil {
		return 0, err
	}
	if d, err = c.expectCommand(sp.Deliver); err != nil {
		return 0, err
	}
	d.Uint8() // the subscription
	last := d.Chunk()
	return last.Offset + uint64(last.Records) - min(stats["first_chunk_id"], last.Offset), d.Err()
}

func subscribeRequest(id int, name string, from sp.OffsetType, credit uint16) sp.Frame {
	return beginRequest(sp.Subscribe).Uint8(uint8(id)).Text(name).OffsetSpec(sp.OffsetSpec{Type: from}).
		Uint16(credit).Properties(nil)
}
