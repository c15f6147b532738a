package kafka

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/testport"
)

// The suffixes of topics whose batches a batchProxy changes.
const (
	// forgotten raises all sequence numbers, as if the stream had lost the state of the producer.
	forgotten = ".forgotten"
	// overtaken makes the leader refuse the first batch without learning of its producer, as if that batch
	// had gone to another node.
	overtaken = ".overtaken"
)

// batchProxy forwards connections to a broker, and changes the headers of record batches.
type batchProxy struct {
	target  string
	started sync.Map // the topics that have had a batch
}

// serve forwards the connections of l until the test ends.
func (p *batchProxy) serve(t *testing.T, l net.Listener) {
	var running sync.WaitGroup
	t.Cleanup(func() {
		l.Close()
		running.Wait() // the clients have closed their connections
	})
	running.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			running.Go(func() { p.forward(client) })
		}
	})
}

func (p *batchProxy) forward(client net.Conn) {
	defer client.Close()
	broker, err := net.Dial("tcp", p.target)
	if err != nil {
		return
	}
	var responses sync.WaitGroup
	defer responses.Wait()
	defer broker.Close()
	responses.Go(func() {
		_, _ = io.Copy(client, broker) // either side may close first
		client.Close()
	})
	for size := make([]byte, 4); err == nil; {
		if _, err = io.ReadFull(client, size); err != nil {
			return
		}
		request := make([]byte, binary.BigEndian.Uint32(size))
		if _, err = io.ReadFull(client, request); err == nil {
			p.change(request)
			_, err = broker.Write(append(bytes.Clone(size), request...))
		}
	}
}

// change edits a Produce request for one partition in place.
func (p *batchProxy) change(request []byte) {
	const crcAt, crcFrom, producerAt, sequenceAt = 17, 21, 43, 53
	be := binary.BigEndian
	r := kmsg.ProduceRequest{Version: int16(be.Uint16(request[2:]))}
	if kmsg.Key(be.Uint16(request)) != kmsg.Produce || r.ReadFrom(request[10+be.Uint16(request[8:]):]) != nil {
		return
	}
	topic, batch := r.Topics[0].Topic, r.Topics[0].Partitions[0].Records
	if _, started := p.started.Swap(topic, true); started && strings.HasSuffix(topic, overtaken) {
		return
	} else if strings.HasSuffix(topic, overtaken) {
		be.PutUint64(batch[producerAt:], be.Uint64(batch[producerAt:])^1)
	}
	be.PutUint32(batch[sequenceAt:], be.Uint32(batch[sequenceAt:])+1000)
	be.PutUint32(batch[crcAt:], crc32.Checksum(batch[crcFrom:], crc32.MakeTable(crc32.Castagnoli)))
}

// TestUnknownProducers requires that every library stores its records once and in order, although the
// first batch that the leader sees does not start at sequence 0.
func TestUnknownProducers(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, "listen", err)
	proxy := &batchProxy{target: testport.Addresses(t, 1)[0]}
	startWithConfig(t, fmt.Sprintf("default_user = %s\ndefault_pass = %s\nkafka.listeners.tcp.1 = %s\n"+
		"kafka.advertised_port = %d\n", user, password, proxy.target, listener.Addr().(*net.TCPAddr).Port))
	proxy.serve(t, listener)
	e := endpoint{Address: listener.Addr().String(), User: user, Password: password}
	var records []record // several batches for most libraries
	for i := range int64(400) {
		records = append(records, record{0, i, fmt.Sprint(i), strings.Repeat("v", 10_000), "none"})
	}
	var running sync.WaitGroup
	defer running.Wait()
	for _, l := range libraries {
		if l.name == "kcat" { // it starts a process for each few records; confluent-kafka has the same library
			continue
		}
		running.Go(func() {
			t.Run(l.name, func(t *testing.T) {
				s := &scenario{t: t, client: l.open(t, e), admin: kadm.NewClient(e.connect(t))}
				for _, topic := range []string{l.name + forgotten, l.name + overtaken} {
					_, err := s.admin.CreateTopic(limited(t), 1, 1, nil, topic)
					must(t, "create a topic", err)
					must(t, "produce to "+topic, s.client.produce(topic, "none", records))
					var stored []record
					reader := e.connect(t, kgo.ConsumeTopics(topic))
					for ctx := limited(t); len(stored) < len(records); {
						fetches := reader.PollFetches(ctx)
						must(t, "read the records back", fetches.Err())
						fetches.EachRecord(func(r *kgo.Record) { stored = append(stored, fromFranz(r)) })
					}
					s.expectRecords("the reader of "+topic, stored, slices.Clone(records))
				}
			})
		})
	}
}
