//go:build !race

package server

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

// TestMessagesAllocateNothing sends messages along the whole path: socket, channel, routing, queue,
// log, delivery, socket and acknowledgement. The remaining allocations are per read, per write and
// per log segment, not per message.
func TestMessagesAllocateNothing(t *testing.T) {
	for _, k := range []workload{
		{name: "transient, auto-ack", queues: 1},
		{name: "transient, acks", queues: 1, acks: true},
		{name: "persistent, confirms, acks", queues: 1, acks: true, durable: true},
		{name: "fan-out to 10, transient, auto-ack", queues: 10},
		{name: "fan-out to 10, persistent, confirms, acks", queues: 10, acks: true, durable: true},
		{name: "ttl, limit and dead letters", queues: 1, acks: true, durable: true,
			args: message.Table{{Name: "x-message-ttl", Value: int32(600_000)},
				{Name: "x-max-length", Value: int32(1_000_000)}, {Name: "x-dead-letter-exchange",
					Value: "amq.direct"}}},
		{name: "ten priorities", queues: 1, acks: true, durable: true,
			args: message.Table{{Name: "x-max-priority", Value: int32(10)}}},
		{name: "quorum with delivery limit", queues: 1, acks: true, durable: true,
			args: message.Table{{Name: "x-queue-type", Value: "quorum"}, {Name: "x-delivery-limit", Value: int32(5)}}},
		{name: "single active consumer", queues: 1, acks: true,
			args: message.Table{{Name: "x-single-active-consumer", Value: true}}},
		{name: "stream", queues: 1, acks: true, durable: true, extraBytes: 29, cleanerAllocs: 1.5, // x-stream-offset
			args: message.Table{{Name: "x-queue-type", Value: "stream"},
				{Name: "x-max-length-bytes", Value: int32(8 << 20)}, {Name: "x-stream-max-segment-size-bytes",
					Value: int32(4 << 20)}}},
	} {
		t.Run(k.name, func(t *testing.T) {
			var o Options
			if k.durable {
				o.DataDir = t.TempDir()
			}
			s, err := Start(t.Context(), o)
			if err != nil {
				t.Fatal(err)
			}
			k.open(t, s.Addr())
			const runs = 100 // with fewer, the first small log segments dominate the average
			for range runs {
				k.run(t)
			}
			perRun := testing.AllocsPerRun(runs, func() { k.run(t) })
			t.Logf("%.1f allocations for %d messages, %d deliveries", perRun, messagesPerRun, messagesPerRun*k.queues)
			if got := perRun / messagesPerRun; got >= max(k.cleanerAllocs, 0.1) {
				t.Errorf("%.3f allocations per message", got)
			}
			k.pub.Close()
			k.sub.Close()
			if err := s.Shutdown(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

// messagesPerRun is the number of messages that one run publishes in a single write.
const messagesPerRun = 1000

// workload moves messages from one connection to another without allocating.
type workload struct {
	name          string
	queues        int
	acks, durable bool // durable means persistent messages with confirms
	args          message.Table
	extraBytes    int // the bytes that the queue adds to each delivery
	// cleanerAllocs is the allowance per message for the log's cleaner. The cleaner allocates twice
	// for each message that it relocates because the stream has not archived it yet.
	cleanerAllocs float64

	pub, sub net.Conn
	publish  []byte // all publishes of a run
	ack      []byte // all acks of a run
	in       []byte // buffer for all deliveries of a run
	tag      uint64
}

func (f *workload) open(t *testing.T, addr string) {
	t.Helper()
	f.pub, f.sub = connect(t, addr), connect(t, addr)
	if f.extraBytes > 0 {
		// Stream consumers require a prefetch limit.
		call(t, f.sub, &wire.BasicQos{PrefetchCount: 2 * messagesPerRun}, &wire.BasicQosOk{})
	}
	for i := range f.queues {
		name := fmt.Sprint("q", i)
		call(t, f.sub, &wire.QueueDeclare{Queue: name, Durable: f.durable, Arguments: f.args}, &wire.QueueDeclareOk{})
		call(t, f.sub, &wire.QueueBind{Queue: name, Exchange: "amq.fanout"}, &wire.QueueBindOk{})
		call(t, f.sub, &wire.BasicConsume{Queue: name, ConsumerTag: name, NoAck: !f.acks}, &wire.BasicConsumeOk{})
	}
	props := []byte{0, 0}
	if f.durable {
		props = (&message.Properties{Flags: message.FlagDeliveryMode, DeliveryMode: 2}).Append(nil)
		call(t, f.pub, &wire.ConfirmSelect{}, &wire.ConfirmSelectOk{})
		go io.Copy(io.Discard, f.pub) // until the test closes it
	}
	var content, one []byte
	content = wire.AppendBody(wire.AppendHeader(content, 1, 128, props), 1, make([]byte, 128), 0)
	for range messagesPerRun {
		f.publish = append(wire.AppendMethod(f.publish, 1, &wire.BasicPublish{Exchange: "amq.fanout"}), content...)
		for range f.queues {
			f.ack = wire.AppendAck(f.ack, 1, 0, false)
		}
	}
	one = append(wire.AppendDeliver(one, 1, "q0", 1, false, message.AppendRoute(nil, "amq.fanout", "")), content...)
	f.in = make([]byte, (len(one)+f.extraBytes)*messagesPerRun*f.queues)
}

func (f *workload) run(t *testing.T) {
	if _, err := f.pub.Write(f.publish); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(f.sub, f.in); err != nil {
		t.Fatal(err)
	}
	if !f.acks {
		return
	}
	n := messagesPerRun * f.queues
	size := len(f.ack) / n
	for i := range n {
		f.tag++
		binary.BigEndian.PutUint64(f.ack[i*size+11:], f.tag)
	}
	if _, err := f.sub.Write(f.ack); err != nil {
		t.Fatal(err)
	}
}
