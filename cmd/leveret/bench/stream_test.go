package bench

import (
	"encoding/binary"
	"encoding/json"
	"io"
	"net"
	"net/url"
	"strings"
	"sync"
	"testing"

	sp "github.com/leveretmq/leveret/protocol/streamproto/wire"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

func startStreamBroker(t *testing.T) *server.Server {
	t.Helper()
	return servertest.Start(t, servertest.Options{Stream: "127.0.0.1:0"})
}

// runJSON runs the command, and returns its result if it printed one.
func runJSON(t *testing.T, uri, args string) (r result, err error) {
	t.Helper()
	out, _, err := invoke(t, append([]string{"--json", "--uri", uri, "--grace", "1m"}, strings.Fields(args)...)...)
	if out != "" {
		if err := json.Unmarshal([]byte(out), &r); err != nil {
			t.Fatal(err)
		}
	}
	return r, err
}

// The cases share a broker and their stream names, so each also checks that the previous one has
// deleted its streams.
func TestStreamFlow(t *testing.T) {
	uri := startStreamBroker(t).StreamURL()
	for _, c := range []struct {
		args                 string
		confirmed, delivered uint64
	}{
		{"", 250, 250},
		{"-x 2 -y 3", 500, 1500},
		{"--partitions 3 --replicas 1 --batch-size 7", 250, 250},
		{"--partitions 2 --exchange orders -x 4 -y 4", 1000, 2000},
		{"--queues 5 -x 2 -y 2 --batch-size 1 --confirm 3 --qos 1", 500, 500},
		{"--size 0", 250, 250},
		{"--size 30000 --frame-max 100000", 250, 250},
		{"--rate 10000 --queue-args x-max-length-bytes=1000000000", 250, 250},
		{"--fill --drain -y 2", 250, 500},
		{"-y 0", 250, 0},
	} {
		r, err := runJSON(t, uri, "--messages 250 "+c.args)
		if err != nil {
			t.Fatalf("%s: %v", c.args, err)
		}
		confirmed, delivered := r.Phases[0].Flow.Confirmed, r.Phases[len(r.Phases)-1].Flow.Delivered
		if confirmed != c.confirmed || delivered != c.delivered {
			t.Errorf("%s: %d confirmed and %d delivered, want %d and %d", c.args, confirmed, delivered, c.confirmed,
				c.delivered)
		}
		if v := r.Verification; delivered > 0 && c.args != "--size 0" && *v != (verification{Checked: delivered}) {
			t.Errorf("%s: verification %+v", c.args, *v)
		}
	}
}

func TestStreamDrainOfAnEarlierRun(t *testing.T) {
	s := startStreamBroker(t)
	for pattern, fill := range map[string][2]string{
		"native-%d":    {s.StreamURL(), ""},
		"converted-%d": {s.URL(), "--persistent --confirm 50 --queue-args x-queue-type=stream"},
	} {
		common := " --queues 2 --queue-pattern " + pattern
		if _, err := runJSON(t, fill[0], "--fill --messages 300 "+fill[1]+common); err != nil {
			t.Fatal(err)
		}
		// An existing stream is neither used nor deleted without --passive.
		if _, err := runJSON(t, s.StreamURL(), "--messages 1"+common); err == nil ||
			!strings.Contains(err.Error(), "exist") {
			t.Errorf("%s: error %v, want one about the existing stream", pattern, err)
		}
		r, err := runJSON(t, s.StreamURL(), "--drain -y 4"+common)
		if err != nil || *r.Verification != (verification{Checked: 600}) {
			t.Fatalf("%s: drain: %+v, %v", pattern, r.Verification, err)
		}
		r, err = runJSON(t, s.StreamURL(), "--passive --messages 10"+common)
		if err != nil || *r.Verification != (verification{Checked: 10}) {
			t.Fatalf("%s: passive: %+v, %v", pattern, r.Verification, err)
		}
	}
}

// tamperingProxy returns a URI that reaches the broker through a proxy. The proxy passes the first two
// Deliver frames of a connection to change, and forwards the result in their place.
func tamperingProxy(t *testing.T, uri string, change func(a, b []byte) [][]byte) string {
	t.Helper()
	u, _ := url.Parse(uri)
	broker := u.Host
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() { l.Close(); running.Wait() })
	forward := func(client net.Conn) {
		defer client.Close()
		upstream, err := net.Dial("tcp", broker)
		if err != nil {
			return
		}
		running.Go(func() { _, _ = io.Copy(upstream, client); upstream.Close() })
		var delivered [][]byte
		for s := newScanner(upstream, 1024); ; {
			key, fields, err := s.nextCommand()
			if err != nil {
				return
			}
			frames := net.Buffers{sp.Begin(nil, key, 1).Raw(fields).End()}
			if key == sp.Deliver && len(delivered) < 2 {
				if delivered, frames = append(delivered, frames[0]), nil; len(delivered) == 2 {
					frames = change(delivered[0], delivered[1])
				}
			}
			_, _ = frames.WriteTo(client) // the next read fails too
		}
	}
	running.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			running.Go(func() { forward(client) })
		}
	})
	u.Host = l.Addr().String()
	return u.String()
}

func TestStreamFaultsAreReported(t *testing.T) {
	for want, change := range map[string]func(a, b []byte) [][]byte{
		// The duplicate counts as a delivery, so the run may end before the last message arrives.
		" missing, 1 duplicates, 0 out of order":   func(a, b []byte) [][]byte { return [][]byte{a, a, b} },
		" 0 missing, 0 duplicates, 1 out of order": func(a, b []byte) [][]byte { return [][]byte{b, a} },
		"CRC is wrong": func(a, _ []byte) [][]byte { a[len(a)-1]++; return [][]byte{a} },
		"sent a frame of 2 bytes": func(a, _ []byte) [][]byte {
			binary.BigEndian.PutUint32(a, 2)
			return [][]byte{a}
		},
	} {
		uri := tamperingProxy(t, startStreamBroker(t).StreamURL(), change)
		// Messages of this size are too large to share a chunk.
		_, err := runJSON(t, uri, "--messages 4 --size 70000 --confirm 1")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
}

func TestEveryStreamConsumerMustReceiveEveryMessage(t *testing.T) {
	o := defaultOptions()
	o.Broker.URI, o.Load.Consumers = "rabbitmq-stream://h", 2
	p, err := newPlan(&o, 1)
	if err != nil {
		t.Fatal(err)
	}
	f := &flow{o: &o, plan: p, producers: []*producer{{seqs: []uint64{3}}}}
	for _, seqs := range [][]uint64{{0, 1, 2}, {0, 2}} {
		c := &consumer{queues: []int{0}, verifier: newVerifier(1, 1)}
		for _, seq := range seqs {
			c.verifier.observe(0, stamp{run: 1, seq: seq}, false)
		}
		f.consumers = append(f.consumers, c)
	}
	if got, want := *f.verify(), (verification{Checked: 5, Missing: 1}); got != want {
		t.Errorf("verification %+v, want %+v", got, want)
	}
}

func TestStreamErrorsNameTheCause(t *testing.T) {
	s := startStreamBroker(t)
	uri := s.StreamURL()
	for _, c := range []struct{ uri, args, want string }{
		{s.URL(), "--partitions 2", "need a rabbitmq-stream:// URI"},
		{uri, "--auto-ack --declares 5", "--declares and --auto-ack cannot be used"},
		{uri, "--partitions 257", "--partitions 257: must be between 0 and 256"},
		{uri, "--queues 257", "--queues 257: must be at most 256"},
		{uri, "--qos 40000", "--qos 40000: must be at most 32767"},
		{uri, "--exchange e", "needs --partitions"},
		{uri, "--partitions 2 --queues 2", "cannot be combined"},
		{uri, "--partitions 2 --exchange 5%", "must not contain %"},
		{uri, "--passive", `stream "bench-0": the broker responded with code 0x02: the stream does not exist`},
		{uri, "--size 2000000", "does not fit into a frame of 1048576 bytes"},
		{strings.Replace(uri, ":guest@", ":wrong@", 1), "", "wrong user name or password"},
	} {
		if _, err := runJSON(t, c.uri, "--messages 1 "+c.args); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: error %v, want %q", c.args, err, c.want)
		}
	}
}
