package kafka

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// gappedTopic is a topic with one partition, which has gaps at its start, in its middle and at its end.
type gappedTopic struct {
	t        *testing.T
	name     string
	id       [16]byte
	producer *kgo.Client
	kept     []record
	end      int64
}

func createGapped(t *testing.T, e endpoint, name string, configs map[string]*string) *gappedTopic {
	c := e.connect(t, kgo.TransactionalID(name), kgo.ProducerBatchCompression(kgo.GzipCompression()))
	created, err := kadm.NewClient(c).CreateTopic(limited(t), 1, 1, configs, name)
	must(t, "create a topic", err)
	return &gappedTopic{t: t, name: name, id: created.ID, producer: c}
}

// write writes a transaction for each word, and a record for each letter: k is kept, a is aborted, s is superseded
// by the next s or t, and t is a tombstone.
func (g *gappedTopic) write(words string) {
	ctx := limited(g.t)
	for word := range strings.FieldsSeq(words) {
		var batch []*kgo.Record
		for _, letter := range word {
			r := &kgo.Record{Topic: g.name, Offset: g.end, Key: []byte("removed"), Value: fmt.Appendf(nil, "%0100d", g.end),
				Headers: []kgo.RecordHeader{{Key: "codec", Value: []byte("gzip")}}}
			switch letter {
			case 'k':
				r.Key = fmt.Append(nil, g.end)
				g.kept = append(g.kept, fromFranz(r))
			case 't':
				r.Value = nil
			}
			batch, g.end = append(batch, r), g.end+1
		}
		must(g.t, "write "+word, cmp.Or(g.producer.BeginTransaction(), g.producer.ProduceSync(ctx, batch...).FirstErr(),
			g.producer.EndTransaction(ctx, word[0] != 'a')))
	}
}

func createAborted(t *testing.T, e endpoint, name string) *gappedTopic {
	g := createGapped(t, e, name, nil)
	g.write("aa a kk aaa a a kkk a aa")
	return g
}

func createCompacted(t *testing.T, e endpoint, name string) *gappedTopic {
	g := createGapped(t, e, name, map[string]*string{"cleanup.policy": new("compact"), "segment.ms": new("1000"),
		"max.compaction.lag.ms": new("1000"), "delete.retention.ms": new("1"), "min.cleanable.dirty.ratio": new("0")})
	g.write("ss sksskss ss aa s kk skss ss t")
	eventually(t, "the topic is compacted", func() error {
		time.Sleep(time.Second) // each attempt starts a process
		out, err := kcat{t, e}.run("", "-C", "-e", "-t", name, "-f", "%o ")
		if err != nil || len(strings.Fields(out)) != len(g.kept) {
			return fmt.Errorf("the topic has the offsets %s(error: %v)", out, err)
		}
		return nil
	})
	return g
}

// fetches describes the Fetch requests for one topic.
type fetches struct{ count, offset atomic.Int64 }

// TestGaps requires that each consumer reads every record between gaps once, and waits idly at a final gap.
func TestGaps(t *testing.T) {
	t.Parallel()
	var watched sync.Map // *fetches by a topic's name and by its ID
	b, e := startBehindProxy(t, func(request []byte) {
		var r kmsg.FetchRequest
		if !decode(request, &r) || len(r.Topics) == 0 || len(r.Topics[0].Partitions) == 0 {
			return
		}
		var key any = r.Topics[0].Topic
		if key == "" {
			key = r.Topics[0].TopicID
		}
		if f, ok := watched.Load(key); ok {
			f.(*fetches).count.Add(1)
			f.(*fetches).offset.Store(r.Topics[0].Partitions[0].FetchOffset)
		}
	})
	var running sync.WaitGroup
	defer running.Wait()
	for cause, create := range map[string]func(*testing.T, endpoint, string) *gappedTopic{
		"aborted": createAborted, "compacted": createCompacted,
	} {
		for _, l := range libraries {
			running.Go(func() {
				t.Run(cause+"/"+l.name, func(t *testing.T) {
					g, f := create(t, e, cause+"."+l.name), new(fetches)
					watched.Store(g.name, f)
					watched.Store(g.id, f)
					g.checkConsumer(l.open(t, e), f)
				})
			})
		}
		running.Go(func() {
			t.Run(cause+"/pika", func(t *testing.T) { create(t, e, cause+".pika").checkPika(b.Address()) })
		})
	}
}

func (g *gappedTopic) checkConsumer(c client, f *fetches) {
	var got []record
	var err error
	var consuming sync.WaitGroup
	var ended atomic.Bool
	g.t.Cleanup(consuming.Wait)
	count := len(g.kept) + 1
	consuming.Go(func() {
		got, err = c.consume(g.name, g.name, count)
		ended.Store(true)
	})
	eventually(g.t, "the consumer reaches the final gap", func() error {
		if offset := f.offset.Load(); offset <= g.kept[count-2].Offset && !ended.Load() {
			return fmt.Errorf("its last fetch was at offset %d", offset)
		}
		return nil
	})
	g.write("aa") // for a consumer that has passed the final gap, the next response has nothing but a gap
	before, start := f.count.Load(), time.Now()
	time.Sleep(3 * time.Second) // longer than most libraries let a fetch wait
	if rate := float64(f.count.Load()-before) / time.Since(start).Seconds(); rate > 10 {
		g.t.Errorf("the consumer fetches %.0f times a second at offset %d of %d", rate, f.offset.Load(), g.end)
	}
	g.write("k")
	consuming.Wait()
	must(g.t, "consume", err)
	(&scenario{t: g.t}).expectRecords("the consumer", got, g.kept)
}

func (g *gappedTopic) checkPika(address string) {
	pika := openPython("with_pika.py")(g.t, endpoint{Address: address, User: user, Password: password}).(script)
	expect := func(want []record) {
		var got []int64
		must(g.t, "consume", pika.call(&got, "read", g.name+"-0", len(want)))
		if !slices.EqualFunc(got, want, func(offset int64, r record) bool { return offset == r.Offset }) {
			g.t.Fatalf("pika read the offsets %d, want %+v", got, want)
		}
	}
	expect(g.kept)
	g.write("aa k")
	expect(g.kept[len(g.kept)-1:])
}
