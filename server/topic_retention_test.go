package server

import (
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// retainForAnHour gives a stream retention.ms, and segments that outlast it.
func (n *archivedNode) retainForAnHour(name string) {
	n.must(n.session().ConfigureTopic(name, topicconfig.Change{Edits: []topicconfig.Edit{
		{Key: "retention.ms", Value: "3600000"}, {Key: "segment.ms", Value: "86400000"}}}, false))
}

type noStreamEvents struct{}

func (noStreamEvents) SetActive(uint64, bool) {}
func (noStreamEvents) Ended(error)            {}

// produceAt stores a Kafka record with a timestamp, and returns its offset.
func (n *archivedNode) produceAt(name string, at time.Time) uint64 {
	st, err := n.session().Stream(name, broker.Write)
	n.must(err)
	leader, err := st.ConnectLocal(n.t.Context(), noStreamEvents{})
	n.must(err)
	defer leader.Close()
	var w records.Builder
	batch := w.Append(nil, 0, &records.Record{Timestamp: at.UnixMilli()})
	w.Finish(batch)
	var result stream.Produced
	done := make(chan error, 1)
	leader.Produce(&stream.Produce{Data: batch, Count: 1, MaxTimestamp: at.UnixMilli(), ProducerID: -1},
		func(p stream.Produced, err error) { result = p; done <- err })
	n.must(<-done)
	return result.Offset
}

func TestIdleTopicKeepsItsEndOffset(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.declare(n.session(), "local", message.Field{Name: "x-queue-type", Value: "stream"})
		for _, name := range []string{"local", "s"} {
			n.retainForAnHour(name)
			for offset := range uint64(3) {
				n.expect("offsets continue", n.produceAt(name, time.Now()) == offset)
				if n.wait(59 * time.Minute); offset == 1 {
					n.restartNode()
				}
				n.expect("the record is retained", n.ready(n.session(), name) == 1)
				n.wait(2 * time.Minute)
				n.expect("the topic is empty", n.ready(n.session(), name) == 0)
				n.restartNode()
			}
		}
		n.published = 3
		n.expectExportedOnce()
	})
}

func TestArchiveKeepsLateTimestamps(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.retainForAnHour("s")
		n.produceAt("s", time.Now().Add(2*time.Hour))
		n.write(30)
		n.wait(2 * time.Hour)
		n.expect("an archived record holds back retention", n.status().Start == 0 && n.status().LocalStart > 0)
		n.wait(2 * time.Hour)
		n.expect("everything has expired", n.status().Start == 31 && len(n.store.Objects("streams/")) == 0)
	})
}
