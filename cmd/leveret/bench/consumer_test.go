package bench

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

// consumeAll runs a consumer on src until it fails, and discards its acks.
func consumeAll(t *testing.T, src io.Reader, buffer, size int) (*consumer, error) {
	t.Helper()
	cn, far := pipeConn(t)
	go func() { _, _ = io.Copy(io.Discard, far) }()
	cn.scan = newScanner(src, buffer)
	co := &consumer{conn: cn, load: &loadOptions{Size: size, MultiAck: 1}, queues: []int{0},
		verifier: newVerifier(1, 1)}
	cn.scan.before, cn.scan.after = co.beforeRead, co.afterRead
	return co, co.read()
}

func TestDeliveriesWithAnyReadSize(t *testing.T) {
	for _, size := range []int{stampSize, 100, 5000} {
		stream := deliveries(1, 0, 20, size)
		for _, c := range []struct {
			name   string
			src    io.Reader
			buffer int
		}{
			{"single read", bytes.NewReader(stream), 1 << 20},
			{"a few at a time", bytes.NewReader(stream), 700},
			{"less than one at a time", bytes.NewReader(stream), 64},
			{"byte by byte", iotest.OneByteReader(bytes.NewReader(stream)), 1 << 20},
			{"half reads", iotest.HalfReader(bytes.NewReader(stream)), 1000},
		} {
			t.Run(c.name, func(t *testing.T) {
				co, err := consumeAll(t, c.src, c.buffer, size)
				if !errors.Is(err, errDropped) {
					t.Fatal(err)
				}
				if co.delivered.Load() != 20 || co.verifier.verification != (verification{Checked: 20}) ||
					co.acked != 20 {
					t.Errorf("size %d: %d delivered, %d acked, %+v", size, co.delivered.Load(), co.acked,
						co.verifier.verification)
				}
			})
		}
	}
}

// TestHeartbeatsDuringWork checks that a consumer keeps sending heartbeats during long simulated
// work, until it is cancelled.
func TestHeartbeatsDuringWork(t *testing.T) {
	cn, far := pipeConn(t)
	beats := make(chan time.Time)
	co := &consumer{conn: cn, load: &loadOptions{ConsumerLatency: time.Hour, AutoAck: true}, queues: []int{0},
		heartbeats: beats, cancelled: make(chan struct{})}
	ended := make(chan error)
	go func() {
		co.mu.Lock()
		defer co.mu.Unlock()
		ended <- co.complete()
	}()
	got := make([]byte, len(wire.AppendHeartbeat(nil)))
	for range 3 {
		beats <- time.Time{}
		if _, err := io.ReadFull(far, got); err != nil || !bytes.Equal(got, wire.AppendHeartbeat(nil)) {
			t.Fatalf("the broker got %x, %v", got, err)
		}
	}
	close(co.cancelled)
	if err := <-ended; err != nil || co.delivered.Load() != 1 {
		t.Errorf("complete returned %v, %d delivered", err, co.delivered.Load())
	}
}

func TestUnusualDeliveries(t *testing.T) {
	body := make([]byte, 100)
	stamp{run: 1}.put(body)
	route := message.AppendRoute(nil, "x", "k")
	props := (&message.Properties{Flags: message.FlagContentType | message.FlagDeliveryMode,
		ContentType: "text/plain", DeliveryMode: 2}).Append(nil)
	delivery := func(tag uint64, again bool) []byte { return wire.AppendDeliver(nil, 1, "0", tag, again, route) }
	for _, c := range []struct {
		name   string
		stream []byte
		want   verification
		err    string
	}{
		{"with properties", append(wire.AppendHeader(delivery(1, false), 1, 100, props),
			wire.AppendBody(nil, 1, body, 0)...), verification{Checked: 1}, ""},
		{"body in several frames", append(wire.AppendHeader(delivery(1, false), 1, 100, props),
			wire.AppendBody(nil, 1, body, 48)...), verification{Checked: 1}, ""},
		{"redelivered", append(wire.AppendHeader(delivery(1, true), 1, 100, props),
			wire.AppendBody(nil, 1, body, 0)...), verification{Checked: 1, Redelivered: 1}, ""},
		{"heartbeat within a delivery", append(wire.AppendHeartbeat(wire.AppendHeader(delivery(1, false), 1, 100,
			props)), wire.AppendBody(nil, 1, body, 0)...), verification{Checked: 1}, ""},
		{"another size", append(wire.AppendHeader(delivery(1, false), 1, 30, props),
			wire.AppendBody(nil, 1, body[:30], 0)...), verification{Foreign: 1}, ""},
		{"skipped tag", delivery(2, false), verification{}, "delivery tag 2 after 0"},
		{"more body than announced", append(wire.AppendHeader(delivery(1, false), 1, 10, props),
			wire.AppendBody(nil, 1, body, 0)...), verification{Foreign: 1}, "90 more body bytes"},
		{"truncated deliver", []byte{1, 0, 1, 0, 0, 0, 6, 0, 60, 0, 60, 1, '0', 0xce}, verification{},
			"truncated basic.deliver"},
		{"truncated header", append(delivery(1, false), 2, 0, 1, 0, 0, 0, 2, 0, 60, 0xce), verification{},
			"truncated content header"},
		{"cancelled by the broker", wire.AppendMethod(nil, 1, &wire.BasicCancel{ConsumerTag: "0"}), verification{},
			"cancelled a consumer"},
	} {
		t.Run(c.name, func(t *testing.T) {
			co, err := consumeAll(t, bytes.NewReader(c.stream), 4096, 100)
			if c.err == "" && !errors.Is(err, errDropped) || !strings.Contains(err.Error(), c.err) {
				t.Errorf("error = %v, want %q", err, c.err)
			}
			if co.verifier.verification != c.want {
				t.Errorf("verification = %+v, want %+v", co.verifier.verification, c.want)
			}
		})
	}
}

func FuzzConsumer(f *testing.F) {
	f.Add(deliveries(1, 0, 3, 100), 64)
	f.Add(deliveries(1, 0, 1, 30), 4096)
	f.Fuzz(func(t *testing.T, data []byte, buffer int) {
		_, err := consumeAll(t, bytes.NewReader(data), 1+buffer&0xffff, 100)
		if err == nil && len(data) == 0 {
			t.Error("no error at the end of the stream")
		}
	})
}
