package bench

import (
	"bytes"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

func templateOf(t *testing.T, size int, keys ...string) *template {
	t.Helper()
	l := &loadOptions{Size: size, Persistent: true}
	p := &plan{run: 9, exchange: "e", keys: keys}
	tm, err := newTemplate(l, p, 3, share(0, 1, len(keys)), 4096)
	if err != nil {
		t.Fatal(err)
	}
	return tm
}

// published is a decoded publish.
type published struct {
	key  string
	body []byte
}

// parse decodes publishes with package wire's reader.
func parse(t *testing.T, data []byte) (out []published) {
	t.Helper()
	r := wire.NewReader(bytes.NewReader(data))
	want := 0
	for {
		h, err := r.Head()
		if err != nil {
			return out
		}
		payload, err := r.Payload()
		if err != nil {
			t.Fatal(err)
		}
		switch h.Type {
		case wire.FrameMethod:
			p, err := wire.ParsePublish(payload)
			if err != nil || string(p.Exchange) != "e" {
				t.Fatalf("publish to %q: %v", p.Exchange, err)
			}
			out = append(out, published{key: string(p.RoutingKey)})
		case wire.FrameHeader:
			header, err := wire.ParseHeader(payload)
			if v, err2 := message.ScanProperties(header.Props); err != nil || err2 != nil || v.DeliveryMode != 2 {
				t.Fatalf("delivery mode %d: %v, %v", v.DeliveryMode, err, err2)
			}
			want = int(header.BodySize)
		case wire.FrameBody:
			last := &out[len(out)-1]
			if last.body = append(last.body, payload...); len(last.body) > want {
				t.Fatalf("%d bytes of body, %d announced", len(last.body), want)
			}
		}
	}
}

func TestNextBatchReturnsStampedPublishes(t *testing.T) {
	tm := templateOf(t, 100, "a", "bb", "ccc")
	next := map[string]uint64{}
	for round := range 500 {
		data, n := tm.nextBatch(1+round%7, int64(round+1))
		got := parse(t, data)
		if len(got) != n {
			t.Fatalf("%d publishes decoded, want %d", len(got), n)
		}
		for _, m := range got {
			s := readStamp(m.body)
			if s.run != 9 || s.producer != 3 || s.seq != next[m.key] || s.time != int64(round+1) || len(m.body) != 100 {
				t.Fatalf("key %q: stamp %+v in %d bytes, want seq %d", m.key, s, len(m.body), next[m.key])
			}
			next[m.key]++
		}
	}
	if a, c := next["a"], next["ccc"]; a > c+1 {
		t.Errorf("key a was used %d times, ccc %d times", a, c)
	}
}

func TestNextBatchRespectsBatchSize(t *testing.T) {
	for _, c := range []struct {
		name string
		size int
		keys int
	}{
		{"small", 24, 1}, {"usual", 128, 1}, {"many keys", 128, 3000}, {"one batch is one message", 60_000,
			1}, {"larger than a batch", 200_000, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			var keys []string
			for i := range c.keys {
				keys = append(keys, generatedKey(i))
			}
			tm := templateOf(t, c.size, keys...)
			for range 100 {
				data, n := tm.nextBatch(1<<20, 1)
				if n == 0 || len(data) > batchBytes && n > 1 {
					t.Fatalf("%d publishes in %d bytes", n, len(data))
				}
			}
			if n := len(tm.slots); n%c.keys != 0 {
				t.Errorf("%d slots do not hold %d keys equally often", n, c.keys)
			}
		})
	}
}

func TestSmallBodiesCarryNoStamp(t *testing.T) {
	for _, size := range []int{0, 1, stampSize - 1} {
		tm := templateOf(t, size, "k")
		data, n := tm.nextBatch(5, 1)
		for _, m := range parse(t, data) {
			if len(m.body) != size || size > 0 && m.body[0] != 'a' {
				t.Errorf("size %d: body %q", size, m.body)
			}
		}
		if n != 5 || tm.seqs[0] != 5 {
			t.Errorf("size %d: %d returned, %d counted", size, n, tm.seqs[0])
		}
	}
}

func TestTemplateRefusesToTakeTooMuchMemory(t *testing.T) {
	p := &plan{keys: queueNames("k%d", 100)}
	_, err := newTemplate(&loadOptions{Size: 1 << 20}, p, 0, share(0, 1, 100), 0)
	if err == nil || !strings.Contains(err.Error(), "100 routing keys") {
		t.Errorf("error = %v, want one that names the keys", err)
	}
}

func TestNextBatchAllocatesNothing(t *testing.T) {
	tm := templateOf(t, 128, "a", "b")
	if n := testing.AllocsPerRun(100, func() { tm.nextBatch(300, 1) }); n != 0 {
		t.Errorf("nextBatch allocates %g times", n)
	}
}

func BenchmarkNextBatch(b *testing.B) {
	p := &plan{keys: []string{"bench-0"}}
	tm, err := newTemplate(&loadOptions{Size: 128}, p, 0, []int{0}, 0)
	if err != nil {
		b.Fatal(err)
	}
	for n := 0; n < b.N; {
		_, m := tm.nextBatch(1000, 1)
		n += m
	}
}

func TestTemplateProperties(t *testing.T) {
	for _, k := range []struct {
		l      loadOptions
		stream int
		want   []byte
	}{
		{loadOptions{}, 3, []byte{0, 0}},
		{loadOptions{Persistent: true}, 3, []byte{0x10, 0, 2}},
		{loadOptions{Priorities: 4}, 7, []byte{0x08, 0, 3}},
		{loadOptions{Persistent: true, Priorities: 4}, 8, []byte{0x18, 0, 2, 0}},
	} {
		if got := k.l.properties(k.stream); !bytes.Equal(got, k.want) {
			t.Errorf("%+v, stream %d: % x, want % x", k.l, k.stream, got, k.want)
		}
	}
}
