package amqp10proto

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// fuzzSeparator separates the frames of an input, so that a mutation need not adjust a frame's size. The first byte
// of a frame has the following flags.
const fuzzSeparator = "\xfe\xfd"

const (
	fuzzChannel = 1 << iota
	fuzzWait    // for the responses, before the next frame
	fuzzAlarm   // toggles the disk alarm before the frame
)

func fuzzInput(flags byte, frames ...[]byte) []byte {
	var parts [][]byte
	for b := bytes.Join(frames, nil); len(b) > 0; {
		size := binary.BigEndian.Uint32(b)
		parts, b = append(parts, append([]byte{flags | b[7]}, b[wire.HeaderSize:size]...)), b[size:]
	}
	return bytes.Join(parts, []byte(fuzzSeparator))
}

func addFuzzSeeds(f *testing.F) {
	var c rawClient
	send := func(handle uint32, m amqp10test.Message, step int) []byte {
		return c.transferFrames(0, handle, m.Encode(), step)
	}
	request := func(method, path string) []byte {
		return send(2, amqp10test.Message{ID: "1", Subject: method, To: path, ReplyTo: "$me"}, 1000)
	}
	m := amqp10test.Message{Body: "body", To: "/queues/b", Subject: "a",
		Annotations: amqp10test.Fields{"x-cc": []any{"s"}}}
	drain := wire.Flow{IncomingWindow: 1, Handle: wire.Some(1), LinkCredit: wire.Some(5), Drain: true, Echo: true}
	offset := wire.Raw("\xc1\x25\x02\xa3\x1brabbitmq:stream-offset-spec\xa1\x05first")
	unnamed := wire.Raw("\xc1\x27\x02\x40\x00\xa3\x1brabbitmq:stream-offset-spec\xa1\x05first")
	for _, frames := range [][][]byte{
		{send(0, m, 1000), send(0, m, 100)[:133], windowFrame(0, 9), outcomeFrame(0, 1, wire.State{Code: wire.Accepted})},
		{send(0, m, 100), drain.Append(nil, 0), detachFrame(1), wire.AppendEnd(nil, 0, nil), beginFrame(0, 1)},
		{windowFrame(0, 9), outcomeFrame(0, 0, wire.State{Code: wire.Modified, DeliveryFailed: true, Annotations: paired})},
		{request("GET", "/queues/a"), request("DELETE", "/queues/a"), send(0, m, 1000), detachFrame(3)},
		{request("DELETE", "/bindings/src=amq.topic;dstq=a;key=k;args="), request("GET", "/bindings?src=e&dstq=a&key=")},
		{senderFrame(0, 4, ""), send(4, m, 1000), senderFrame(0, 5, "/queue"), send(5, m, 1000), wire.AppendClose(nil, nil)},
		{receiverFrame(4, replySource, wire.SettleSettled), creditFrame(1, 4, 1), beginFrame(1, 1), senderFrame(1, 0, "new")},
		{receiverFrame(4, wire.Terminus{Address: "/queues/s", Filter: offset}, wire.SettleMixed), creditFrame(9, 4, 1)},
		{receiverFrame(4, wire.Terminus{Address: "/queues/s", Filter: unnamed}, wire.SettleMixed)},
		{receiverFrame(4, wire.Terminus{Address: "/topic/k"}, wire.SettleSettled), detachFrame(4), detachFrame(0)},
	} {
		for _, flags := range []byte{0, fuzzWait, fuzzWait | fuzzAlarm} {
			f.Add(fuzzInput(flags, frames...))
		}
	}
}

// FuzzFrames sends frames to a session that has a publisher, a consumer and a management link pair. The server must
// send only valid frames, and withNode checks that it leaks nothing.
func FuzzFrames(f *testing.F) {
	addFuzzSeeds(f)
	f.Fuzz(func(t *testing.T, input []byte) {
		withNode(t, func(n *testNode) {
			c := n.connect(wire.MinFrameSize)
			c.exchange(beginFrame(0, 1), senderFrame(0, 0, "/queues/a"), senderFrame(0, 2, managementAddress),
				receiverFrame(1, wire.Terminus{Address: "/queues/a"}, wire.SettleUnsettled), creditFrame(1, 1, 9),
				receiverFrame(3, wire.Terminus{Address: managementAddress}, wire.SettleSettled), creditFrame(1, 3, 9))
			// A part of this message stays in the outbox.
			got := c.exchange(c.transferFrames(0, 0, dataSection(make([]byte, 1000)), 1000))
			var pending [][]byte
			alarm := false
			for part := range bytes.SplitSeq(input, []byte(fuzzSeparator)) {
				if len(part) == 0 {
					continue
				}
				if part[0]&fuzzAlarm != 0 {
					alarm = !alarm
					n.broker.Alarms.Force(broker.DiskAlarm, alarm)
				}
				if pending = append(pending, frame(uint16(part[0]&fuzzChannel), part[1:])); part[0]&fuzzWait != 0 {
					got, pending = append(got, c.exchange(pending...)...), nil
				}
			}
			for _, f := range append(got, c.exchange(pending...)...) {
				if err := parseAny(f.Body); err != nil {
					n.t.Fatalf("the server sent %q: %v", f.Body, err)
				}
			}
		})
	})
}

func parseAny(body []byte) (err error) {
	switch wire.Code(body) {
	case wire.CodeBegin:
		return new(wire.Begin).Parse(body)
	case wire.CodeAttach:
		return new(wire.Attach).Parse(body)
	case wire.CodeFlow:
		return new(wire.Flow).Parse(body)
	case wire.CodeTransfer:
		return new(wire.Transfer).Parse(body)
	case wire.CodeDisposition:
		return new(wire.Disposition).Parse(body)
	case wire.CodeDetach:
		return new(wire.Detach).Parse(body)
	}
	_, err = wire.ParseEnd(body)
	return err
}
