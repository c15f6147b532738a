package kafka

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The suffixes of topics whose batches a batchEditor changes.
const (
	// forgotten raises all sequence numbers, as if the stream had lost the state of the producer.
	forgotten = ".forgotten"
	// overtaken makes the leader refuse the first batch without learning of its producer, as if that batch
	// had gone to another node.
	overtaken = ".overtaken"
)

// batchEditor changes the headers of record batches.
type batchEditor struct {
	started sync.Map // the topics that have had a batch
}

// change edits a Produce request for one partition in place.
func (p *batchEditor) change(request []byte) {
	const crcAt, crcFrom, producerAt, sequenceAt = 17, 21, 43, 53
	be := binary.BigEndian
	var r kmsg.ProduceRequest
	if !decode(request, &r) {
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
	_, e := startBehindProxy(t, new(batchEditor).change)
	var records []record // several batches for most libraries
	for i := range int64(400) {
		records = append(records, record{0, i, fmt.Sprint(i), strings.Repeat("v", 10_000), "none"})
	}
	var running sync.WaitGroup
	defer running.Wait()
	for _, l := range libraries {
		// kcat starts a process for each few records; confluent-kafka has the same library.
		if l.name == "kcat" || !l.idempotent() {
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
