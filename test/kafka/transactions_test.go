package kafka

import (
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// transactor is a client with a transactional producer. TestFranzGoSuite covers that of franz-go.
type transactor interface {
	initTransactions(id string) error
	// begin opens a transaction, waits until each partition has stored a record, and adds an offset in partition 0
	// for the group that has the topic's name.
	begin(topic, value string, offset int64) error
	commit() error
	abort() error
}

// TestTransactions lets each library commit and abort records and offsets, and then fences it.
func TestTransactions(t *testing.T) {
	t.Parallel()
	e := startBroker(t)["SASL_PLAINTEXT"]
	var running sync.WaitGroup
	defer running.Wait()
	for _, l := range libraries {
		if l.fencedError == "" {
			continue
		}
		running.Go(func() {
			t.Run(l.name, func(t *testing.T) {
				s := &scenario{t, l, e, l.open(t, e), kadm.NewClient(e.connect(t)), l.name}
				s.createTopic()
				s.checkTransactions(s.client.(transactor))
			})
		})
	}
}

func (s *scenario) checkTransactions(p transactor) {
	// kcat takes over the transactional ID, and commits one more record to each partition.
	fence := func() error {
		for _, partition := range [partitions]string{"0", "1", "2"} {
			_, err := kcat{s.t, s.endpoint}.run("successor\n", "-P", "-m", "60", "-t", s.topic, "-p", partition,
				"-X", "transactional.id="+s.topic)
			must(s.t, "commit with kcat", err)
		}
		s.expectError("the commit of a fenced producer", p.commit(), s.fencedError)
		return nil
	}
	must(s.t, "initialize the producer", p.initTransactions(s.topic))
	for i, step := range []struct {
		value       string
		end         func() error
		groupOffset int64
	}{{"first", p.commit, 1}, {"aborted", p.abort, 1}, {"third", p.commit, 3}, {"fenced", fence, 3}} {
		must(s.t, "begin the "+step.value+" transaction", p.begin(s.topic, step.value, int64(i+1)))
		must(s.t, "end the "+step.value+" transaction", step.end())
		offsets, err := s.admin.FetchOffsets(kadm.RequireStable(limited(s.t)), s.topic)
		if o, _ := offsets.Lookup(s.topic, 0); err != nil || o.At != step.groupOffset {
			s.t.Fatalf("after the %s transaction the group has %+v (error: %v), want offset %d",
				step.value, o, err, step.groupOffset)
		}
	}
	var got, want []record
	for partition := range int32(partitions) {
		for i, value := range []string{"first", "third", "successor"} {
			want = append(want, record{Partition: partition, Offset: int64(2 * i), Value: value})
		}
	}
	reader := s.endpoint.connect(s.t, kgo.ConsumeTopics(s.topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for ctx := limited(s.t); len(got) < len(want); {
		fetches := reader.PollFetches(ctx)
		must(s.t, "read the records back", fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { got = append(got, fromFranz(r)) })
	}
	s.expectRecords("franz-go", got, want)
}
