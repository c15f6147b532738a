package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/test/harness/kafkaload"
	"github.com/leveretmq/leveret/test/streamload"
)

// kafkaTimeout bounds the creation of a topic, and each request.
const kafkaTimeout = 2 * time.Minute

// A topic is the benchmarks' client for partition 0 of a Kafka topic. It encodes the requests itself, because
// a client library chooses its own batch sizes and would take most of the CPU time.
type topic struct {
	name   string
	leader string // the address of partition 0's leader
}

// administer calls work with a client of the first node.
func (n cluster) administer(ctx context.Context, work func(context.Context, *kadm.Client) error) error {
	c, err := kgo.NewClient(kgo.SeedBrokers(address(n[0].kafka)), kgo.MetadataMinAge(10*time.Millisecond))
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, kafkaTimeout)
	defer cancel()
	return work(ctx, kadm.NewClient(c))
}

// createTopic creates a topic with a replica on each node.
func (n cluster) createTopic(ctx context.Context, name string, partitions int) (*topic, error) {
	if err := n.administer(ctx, func(ctx context.Context, admin *kadm.Client) error {
		_, err := admin.CreateTopic(ctx, int32(partitions), int16(len(n)), nil, name)
		return err
	}); err != nil {
		return nil, fmt.Errorf("create topic %s: %w", name, err)
	}
	return n.findTopic(ctx, name)
}

// findTopic waits until all partitions of a topic have a leader.
func (n cluster) findTopic(ctx context.Context, name string) (*topic, error) {
	t := &topic{name: name}
	return t, n.administer(ctx, func(ctx context.Context, admin *kadm.Client) error {
		for ; ; time.Sleep(20 * time.Millisecond) {
			m, err := admin.Metadata(ctx, name)
			if err != nil {
				return fmt.Errorf("wait for the leaders of topic %s: %w", name, err)
			}
			all := m.Topics[name].Partitions.Sorted()
			if len(all) == 0 || slices.ContainsFunc(all, func(p kadm.PartitionDetail) bool { return p.Err != nil }) {
				continue
			}
			for _, b := range m.Brokers {
				if b.NodeID == all[0].Leader {
					t.leader = address(int(b.Port))
					return nil
				}
			}
		}
	})
}

// kafkaConn is a connection without SASL. One goroutine may send while another receives.
type kafkaConn struct {
	net.Conn
	in       *bufio.Reader
	request  []byte
	response []byte
}

// connected calls use with a connection to the leader, which is closed when use returns or ctx is done.
func (t *topic) connected(ctx context.Context, use func(*kafkaConn) error) error {
	c, err := net.DialTimeout("tcp", t.leader, kafkaTimeout)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	return use(&kafkaConn{Conn: c, in: bufio.NewReader(c)})
}

func (c *kafkaConn) send(r kmsg.Request) error {
	c.request = kmsg.NewRequestFormatter(kmsg.FormatterClientID("bench")).AppendRequest(c.request[:0], r, 0)
	_, err := c.Write(c.request)
	return err
}

// receive decodes the next response, which refers to a buffer that the next call overwrites.
func (c *kafkaConn) receive(r kmsg.Response) error {
	var header [8]byte                                  // size and correlation ID
	_ = c.SetReadDeadline(time.Now().Add(kafkaTimeout)) // a broken connection fails below
	if _, err := io.ReadFull(c.in, header[:]); err != nil {
		return err
	}
	size := int(binary.BigEndian.Uint32(header[:])) - 4
	c.response = slices.Grow(c.response[:0], size)[:size]
	if _, err := io.ReadFull(c.in, c.response); err != nil {
		return err
	}
	return r.ReadFrom(c.response)
}

// write fills the empty partition as an idempotent producer, with one batch per request, and checks the
// offset of each batch. It returns the latency of each request.
func (t *topic) write(ctx context.Context, l streamload.Load) (latencies []time.Duration, err error) {
	value := make([]byte, l.Size)
	for i := range value {
		value[i] = byte(rand.Uint32())
	}
	batch := kafkaload.Batch(rand.Int64(), 0, slices.Repeat([][]byte{value}, l.Batch)...)
	request := kafkaload.ProduceRequest(t.name, 0, batch)
	request.Version = 8
	err = t.connected(ctx, func(c *kafkaConn) error {
		inFlight, done := make(chan time.Time, l.Window/l.Batch), make(chan error, 1)
		go func() { // every return below waits for this goroutine
			done <- c.acknowledgements(l, func() { latencies = append(latencies, time.Since(<-inFlight)) })
		}()
		for sent := 0; sent < l.Messages; sent += l.Batch {
			select {
			case inFlight <- time.Now():
			case err := <-done:
				return err
			}
			kafkaload.SetSequence(batch, int32(sent))
			if err := c.send(request); err != nil {
				return errors.Join(err, c.Close(), <-done)
			}
		}
		return <-done
	})
	return latencies, err
}

func (c *kafkaConn) acknowledgements(l streamload.Load, batchDone func()) error {
	for next := 0; next < l.Messages; next += l.Batch {
		response := kmsg.ProduceResponse{Version: 8}
		if err := c.receive(&response); err != nil {
			return err
		}
		if p := response.Topics[0].Partitions[0]; p.ErrorCode != 0 || p.BaseOffset != int64(next) {
			return fmt.Errorf("record %d got offset %d and the error %v", next, p.BaseOffset, kerr.ErrorForCode(p.ErrorCode))
		}
		batchDone()
	}
	return nil
}

// read fetches the first count records, with the clients' usual limit of 1 MiB per partition. It checks each
// batch's CRC and offset.
func (t *topic) read(ctx context.Context, count int) error {
	request := kmsg.NewPtrFetchRequest()
	request.Version, request.MaxWaitMillis, request.MinBytes = 11, 500, 1
	partitions := []kmsg.FetchRequestTopicPartition{kmsg.NewFetchRequestTopicPartition()}
	partitions[0].PartitionMaxBytes = 1 << 20
	request.Topics = []kmsg.FetchRequestTopic{{Topic: t.name, Partitions: partitions}}
	return t.connected(ctx, func(c *kafkaConn) (err error) {
		for next := &partitions[0].FetchOffset; *next < int64(count); {
			response := kmsg.FetchResponse{Version: request.Version}
			if err := cmp.Or(c.send(request), c.receive(&response)); err != nil {
				return err
			}
			p := response.Topics[0].Partitions[0]
			if p.ErrorCode != 0 || p.HighWatermark < int64(count) {
				return fmt.Errorf("the partition ends at %d, with the error %v", p.HighWatermark, kerr.ErrorForCode(p.ErrorCode))
			}
			if *next, err = checkBatches(p.RecordBatches, *next); err != nil {
				return fmt.Errorf("at record %d: %w", *next, err)
			}
		}
		return nil
	})
}

// checkBatches requires that whole batches continue at the offset next, and returns the offset after them.
func checkBatches(data []byte, next int64) (int64, error) {
	const lengthEnd, crcFrom = 12, 21
	for table := crc32.MakeTable(crc32.Castagnoli); len(data) > 0; {
		var b kmsg.RecordBatch
		if err := b.ReadFrom(data); err != nil {
			return next, err
		}
		end := lengthEnd + int(b.Length)
		if b.FirstOffset != next || uint32(b.CRC) != crc32.Checksum(data[crcFrom:end], table) {
			return next, fmt.Errorf("wrong CRC, or the batch starts at offset %d", b.FirstOffset)
		}
		next, data = next+int64(b.NumRecords), data[end:]
	}
	return next, nil
}
