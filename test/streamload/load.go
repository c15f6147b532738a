// Package streamload is the benchmarks' client for the RabbitMQ stream protocol. It fills a stream
// with confirms and reads it back, checking every CRC, offset and sequence number. It shares no code
// with the broker, and connects only to loopback addresses.
package streamload

import (
	"context"
	"fmt"
	"strconv"
	"time"
)

// A Stream is a stream that the benchmarks write and read.
type Stream struct {
	Name  string
	Nodes []string // the addresses of the replicas, the leader first
}

// Create creates a stream through the node at addr, and waits until it has its replicas.
func Create(ctx context.Context, addr, name string, replicas int) (*Stream, error) {
	arguments := frame{}.u32(1).text("initial-cluster-size").text(strconv.Itoa(replicas))
	err := connected(ctx, addr, func(c *conn) error {
		return c.call(keyCreate, append(frame{}.text(name), arguments...))
	})
	if err != nil {
		return nil, fmt.Errorf("create stream %s: %w", name, err)
	}
	return Find(ctx, addr, name, replicas)
}

// Find waits until an existing stream has a leader and the given number of replicas.
func Find(ctx context.Context, addr, name string, replicas int) (*Stream, error) {
	s := &Stream{Name: name}
	return s, connected(ctx, addr, func(c *conn) (err error) {
		for end := time.Now().Add(ioTimeout); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
			if s.Nodes, err = c.members(name); err != nil || len(s.Nodes) == replicas {
				return err
			}
		}
		return fmt.Errorf("stream %s has %d replicas, want %d", name, len(s.Nodes), replicas)
	})
}

// Delete deletes the stream.
func (s *Stream) Delete(ctx context.Context) error {
	return connected(ctx, s.Nodes[0], func(c *conn) error { return c.call(keyDelete, frame{}.text(s.Name)) })
}

// A Load describes the messages of one publisher.
type Load struct {
	Size     int // of a body in bytes, at least 24
	Batch    int // messages per Publish frame
	Messages int // a multiple of Batch
	First    int // sequence number of the first message, which must be the stream's next offset
	Window   int // the most unconfirmed messages; 0 means 10,000
	Rate     int // messages per second; 0 means no limit
}

// Write publishes to the leader and waits for all confirms. It returns the confirm latency of each
// confirmed frame, also after an error.
func (s *Stream) Write(ctx context.Context, l Load) (latencies []time.Duration, err error) {
	err = connected(ctx, s.Nodes[0], func(c *conn) (err error) {
		latencies, err = write(c, s.Name, l)
		return err
	})
	return latencies, err
}

// Read reads the first n messages from the replica with the given index in Nodes. size is their
// Load.Size. If it is 0, the messages come from another publisher, and their content is not checked.
// It declares verifies_crc, which lets Leveret use sendfile.
func (s *Stream) Read(ctx context.Context, replica, n, size int) error {
	return connected(ctx, s.Nodes[replica], func(c *conn) error { return read(c, s.Name, n, size) },
		"verifies_crc", "true")
}

// ReadCopied is Read as a default client, for which Leveret copies and verifies each chunk.
func (s *Stream) ReadCopied(ctx context.Context, replica, n, size int) error {
	return connected(ctx, s.Nodes[replica], func(c *conn) error { return read(c, s.Name, n, size) })
}

// connected calls use with a new connection, which is closed when use returns or ctx is done.
func connected(ctx context.Context, addr string, use func(*conn) error, properties ...string) error {
	c, err := dial(addr, properties...)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	return use(c)
}
