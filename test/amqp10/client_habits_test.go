package amqp10_test

// This file sends what widely used clients send, in the situations that have broken other brokers.

import (
	"bytes"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"
)

func TestClientHabits(t *testing.T) {
	b, all := startReplayedLeveret(t), scenarios{
		"authorization-identity":   authorizationIdentity,
		"pipelined-receiver":       pipelinedReceiver,
		"sender-counters-wrap":     senderCountersWrap,
		"settlement-range-wraps":   settlementRangeWraps,
		"message-exceeds-windows":  messageExceedsWindows,
		"browser":                  browser,
		"jms-temporary-queue":      jmsTemporaryQueue,
		"dead-letter-annotations":  deadLetterAnnotations,
		"heartbeat-on-any-channel": heartbeatOnAnyChannel,
	}
	for name, scenario := range map[string]func(*scenarioRun, *rawSession){
		"drain-in-closed-window": drainInClosedWindow,
		"largest-credit":         largestCredit,
		"reattach-in-a-loop":     reattachInALoop,
		"deleted-during-drain":   deletedDuringDrain,
	} {
		for _, queueType := range []string{"classic", "quorum", "stream"} {
			all[name+"-"+queueType] = func(r *scenarioRun) {
				r.queue("q", queueType)
				r.fill("a", "b")
				scenario(r, r.connect())
			}
		}
	}
	for name, scenario := range all {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if transcript := runScenario(t, b, name, scenario, ""); strings.Contains(transcript, "< ") {
				t.Errorf("the broker sent a frame that the scenario does not expect:\n%s", transcript)
			}
		})
	}
}

// expectParts waits for one frame, whose notation must contain all parts.
func (c *rawConn) expectParts(parts ...string) {
	c.run.t.Helper()
	got := c.next(*replayWait)
	for _, part := range parts {
		if !strings.Contains(got, part) {
			c.run.t.Fatalf("got %q, want a frame with %s", got, part)
		}
	}
}

// expectBodies drains the link, which must deliver exactly these messages.
func (l *rawLink) expectBodies(bodies ...string) {
	l.run.t.Helper()
	l.quietly(l.creditFrame(len(bodies)+1, with{"drain": true}))
	for _, body := range bodies {
		l.expectParts("transfer(", fmt.Sprintf("data(b%q)", body))
	}
	l.expectParts("flow(", "link-credit=0", "drain=true")
}

// fromStart is the source of the queue q, from its first message if it is a stream.
var fromStart = with{"address": "/queues/q",
	"filter": symbolMap{"offset": describedAs{symbol("rabbitmq:stream-offset-spec"), "first"}}}

func (s *rawSession) readFromStart() *rawLink {
	l, p := s.attachFrame(roleReceiver, fromStart)
	s.quietly(p, "attach")
	return l
}

// jmsSource returns the source of a Qpid JMS consumer of the queue q.
func jmsSource(fields with) with {
	return compose("source", with{"address": "/queues/q", "durable": 0, "expiry-policy": symbol("link-detach"),
		"default-outcome": compose("modified", with{"delivery-failed": true}), "capabilities": symbols{"queue"},
		"outcomes": symbols{"amqp:accepted:list", "amqp:rejected:list", "amqp:released:list", "amqp:modified:list"},
	}, fields).fields
}

// Proton with Cyrus SASL repeats the user name as the authorization identity. Any other identity is refused.
func authorizationIdentity(r *scenarioRun) {
	login := func(identity, password string) composite {
		return compose("sasl-init", with{"mechanism": symbol("PLAIN"),
			"initial-response": []byte(identity + "\x00" + r.vhost + "\x00" + password)})
	}
	own, other, wrong := r.greet(), r.greet(), r.greet()
	other.quietly(login("guest", "secret"))
	wrong.quietly(login(r.vhost, "wrong"))
	own.quietly(login(r.vhost, "secret"), "sasl-outcome(code=0)")
	own.put([]byte(amqpHeader))
	own.quietly(own.openFrame(), "header", "open")
	other.expect("sasl-outcome(code=1)")
	wrong.expect("sasl-outcome(code=1)")
}

// A client may grant credit before it has seen the broker's begin and attach. It should leave out the counters that it
// cannot know yet, but older versions of AMQP.Net Lite and rhea send 0.
func pipelinedReceiver(r *scenarioRun) {
	r.queue("q", "classic")
	r.fill("a", "b")
	for _, counter := range []any{nil, 0} {
		s := r.dial()
		frames := [][]byte{[]byte(saslHeader), s.frame(saslPlain(r.vhost, "secret"), nil), []byte(amqpHeader),
			s.frame(s.openFrame(), nil), s.frame(s.beginFrame(), nil)}
		l, attach := s.attachFrame(roleReceiver, "/queues/q")
		flow := l.creditFrame(1, with{"next-incoming-id": counter, "delivery-count": counter})
		s.put(bytes.Join(append(frames, s.frame(attach, nil), s.frame(flow, nil)), nil))
		s.expect("header", "sasl-mechanisms", "sasl-outcome(code=0)", "header", "open", "begin", "attach", "transfer")
	}
}

// A sender may start its transfer IDs, delivery IDs and delivery count anywhere.
func senderCountersWrap(r *scenarioRun) {
	const start = math.MaxUint32 - 1
	r.queue("q", "classic")
	s := r.open()
	s.quietly(s.beginFrame(with{"next-outgoing-id": uint32(start)}), "begin")
	l := s.publisher("/queues/q", with{"initial-delivery-count": uint32(start)})
	id := uint32(start)
	for range 500 { // more than the first credit and the first window
		s.put(s.frame(l.transferFrame(with{"delivery-id": id}), encodeAll(data("a"))))
		s.expect(fmt.Sprintf("disposition(role=true first=%d settled=true state=accepted)", id))
		id++
	}
	l.granted = false
	s.quietly(s.flowFrame(with{"next-outgoing-id": id, "handle": l.handle, "delivery-count": id, "echo": true}))
	s.expectParts("flow(next-incoming-id=498 ", "delivery-count=498 link-credit=SOME")
}

// A range is in serial number arithmetic, and may cover far more IDs than there are deliveries.
func settlementRangeWraps(r *scenarioRun) {
	r.queue("q", "classic")
	r.fill("a", "b", "c", "d")
	s := r.connect()
	settle := func(first, last uint32, outcome string) composite {
		return compose("disposition", with{"role": roleReceiver, "first": first, "last": last, "settled": true,
			"state": compose(outcome)})
	}
	l := s.consumer("/queues/q")
	l.expectBodies("a", "b", "c", "d")
	s.quietly(settle(math.MaxUint32-1, 1, "accepted"))
	s.quietly(settle(0, math.MaxInt32, "released"))
	l.expectBodies("c", "d")
	s.quietly(settle(5, 4, "accepted"), "end(error=error(condition=:amqp:invalid-field")
	s.quietly(s.beginFrame(), "begin")
	s.consumer("/queues/q").expectBodies("c", "d")
}

// One message has more frames than either session window, so the windows must reopen in the middle of it.
func messageExceedsWindows(r *scenarioRun) {
	const chunk, frames = 400, 5000
	r.queue("q", "classic")
	s := r.open(with{"max-frame-size": 512})
	s.window = 7
	s.quietly(s.beginFrame(), "begin")
	body := data(strings.Repeat("0123456789", chunk*frames/10)[8:])
	message, l := encodeAll(body), s.publisher("/queues/q")
	windowEnd := 2048 // as the broker's begin has announced
	for p := l.transferFrame(); len(message) > 0; p = compose("transfer", with{"handle": l.handle}) {
		p.fields["more"] = len(message) > chunk
		s.put(s.frame(p, message[:chunk]))
		for message = message[chunk:]; s.nextOutgoing == windowEnd && len(message) > 0; {
			select {
			case f := <-s.frames:
				if f.name() != "flow" {
					r.t.Fatalf("got %q, want a flow", f.name())
				}
				windowEnd = int(fieldOf(f.body, "next-incoming-id").Uint() + fieldOf(f.body, "incoming-window").Uint())
			case <-time.After(*replayWait):
				r.t.Fatal("the broker does not renew its window")
			}
		}
	}
	s.expect("disposition(role=true first=0 settled=true state=accepted)")
	reader := s.consumer("/queues/q")
	s.quietly(reader.creditFrame(1), "transfer")
	for reader.partial != nil {
		if s.nextIncoming%s.window == 0 {
			s.quietly(s.flowFrame())
		}
		s.expect("transfer")
	}
	if !bytes.Equal(reader.body.Bytes(), body.value.([]byte)) {
		r.t.Error("the body has changed")
	}
}

// A JMS QueueBrowser asks for settled copies. Treating it as a consumer would delete the messages that it shows.
func browser(r *scenarioRun) {
	r.queue("q", "classic")
	r.queue("stream", "stream")
	r.fill("a", "b")
	s := r.connect()
	copies := with{"distribution-mode": symbol("copy")}
	l, p := s.attachFrame(roleReceiver, jmsSource(copies), settledLink)
	s.quietly(p)
	s.quietly(l.creditFrame(9), "attach")
	s.expectParts("detach(", "amqp:not-implemented", "distribution-mode copy")

	// Nothing is taken from other consumers of a stream or an exchange.
	for _, copies["address"] = range []string{"/queues/stream", "/topic/a"} {
		l, p = s.attachFrame(roleReceiver, jmsSource(copies))
		s.quietly(p, "attach")
		l.expectBodies()
	}

	// A durable JMS subscriber asks for copies too, and expects to consume those that its queue holds.
	copies["address"], copies["capabilities"] = "/queues/q", symbols{"topic"}
	l, p = s.attachFrame(roleReceiver, jmsSource(copies))
	s.quietly(p, "attach")
	l.expectBodies("a", "b")
}

// Qpid JMS creates a temporary queue with a sender whose name needs escaping, and uses it on other sessions.
func jmsTemporaryQueue(r *scenarioRun) {
	s := r.connect(with{"container-id": "ID:5f0c:1"})
	creator, p := s.attachFrame(roleSender, with{"dynamic": true, "expiry-policy": symbol("link-detach"),
		"capabilities":            symbol("temporary-queue"),
		"dynamic-node-properties": symbolMap{"lifetime-policy": compose("delete-on-close")},
	}, with{"name": "qpid-jms:temp-queue-creator:ID:5f0c:1:1", "snd-settle-mode": 0})
	s.quietly(p, "attach", "flow")
	other := s.session(1)
	other.quietly(other.beginFrame(), "channel 1: begin")
	reader := other.consumer(creator.address)
	responder := r.connect().publisher(nil)
	responder.put(responder.frame(responder.transferFrame(), encodeAll(addressedTo(creator.address), data("a"))))
	responder.expectParts("state=accepted")
	reader.expectBodies("a")
	s.quietly(compose("detach", with{"handle": creator.handle, "closed": true}))
	if got := s.next(*replayWait) + s.next(*replayWait); !strings.Contains(got, "amqp:resource-deleted") {
		r.t.Errorf("got %q, want the reader to be detached with the creator", got)
	}
}

// Qpid JMS keeps the type of a message in an annotation, and discards an expired message with this outcome.
func deadLetterAnnotations(r *scenarioRun) {
	r.queue("dead", "classic")
	r.queue("q", "quorum", `"x-dead-letter-exchange":""`, `"x-dead-letter-routing-key":"dead"`)
	r.fillWith([]any{section("message-annotations", symbolMap{"x-opt-jms-msg-type": uint8(5), "x-opt-n": 1}),
		section("amqp-value", "text")})
	s := r.connect()
	s.quietly(s.consumer("/queues/q").creditFrame(1), "transfer")
	s.quietly(compose("disposition", with{"role": roleReceiver, "first": 0, "last": 0, "settled": true,
		"state": compose("modified", with{"delivery-failed": true, "undeliverable-here": true,
			"message-annotations": symbolMap{"x-opt-n": 2}})}))
	s.quietly(s.consumer("/queues/dead").creditFrame(1))
	s.expectParts(":x-opt-jms-msg-type=ubyte(5)", ":x-opt-n=long(2)", ":x-opt-deaths=", `amqp-value("text")`)
}

func heartbeatOnAnyChannel(r *scenarioRun) {
	s := r.login()
	s.put(frameBytes(0, 0, nil))
	s.quietly(s.openFrame(), "open")
	s.put(frameBytes(0, 9, nil))
	s.quietly(s.beginFrame(), "begin")
}

// A drain must outlast flows that only move the session's window, and leave the link usable.
func drainInClosedWindow(_ *scenarioRun, s *rawSession) {
	l := s.readFromStart()
	s.window = 0
	s.quietly(l.creditFrame(5, with{"drain": true}))
	s.window = 1
	s.quietly(s.flowFrame(), "transfer")
	s.quietly(s.flowFrame(), "transfer")
	s.expectParts("delivery-count=5 link-credit=0", "drain=true")
	s.quietly(l.creditFrame(0, with{"drain": true}))
	s.expectParts("delivery-count=5 link-credit=0", "drain=true")
}

// Draining the largest credit wraps the delivery count around.
func largestCredit(r *scenarioRun, s *rawSession) {
	l := s.readFromStart()
	s.quietly(l.creditFrame(math.MaxUint32, with{"drain": true}), "transfer", "transfer")
	s.expectParts("delivery-count=4294967295 link-credit=0", "drain=true")
	sender := s.publisher("/queues/q")
	s.put(s.frame(sender.transferFrame(), encodeAll(data("c"))))
	s.expect("disposition")
	l.expectBodies("c")
}

// A client can reuse a link's name and handle right after its detach. Unsettled deliveries are requeued in order.
func reattachInALoop(_ *scenarioRun, s *rawSession) {
	const rounds = 10 // below the delivery limit of a quorum queue
	var frames []byte
	for i := range rounds {
		l, attach := s.attachFrame(roleReceiver, fromStart, with{"name": "worker", "handle": 0})
		detach := compose("detach", with{"handle": 0, "closed": i%2 == 0})
		for _, p := range []composite{attach, l.creditFrame(2), detach} {
			frames = append(frames, s.frame(p, nil)...)
		}
	}
	s.put(frames)
	for i := range rounds {
		s.expect("attach")
		got := s.next(*replayWait)
		for strings.HasPrefix(got, "< transfer") {
			got = s.next(*replayWait)
		}
		if want := []string{"< detach(handle=0 closed=true)", "< detach(handle=0)"}[i%2]; got != want {
			s.run.t.Fatalf("got %q, want %s", got, want)
		}
	}
	s.readFromStart().expectBodies("a", "b")
}

// A receiver that cannot be sent a transfer still learns that its queue is gone.
func deletedDuringDrain(r *scenarioRun, s *rawSession) {
	l := s.readFromStart()
	s.window = 1
	s.quietly(l.creditFrame(5, with{"drain": true}), "transfer")
	r.request("DELETE", "queues/VHOST/q", "")
	s.expectParts("detach(", "amqp:resource-deleted")
}

// Qpid JMS does not notice that its selector is missing from the reply, and would consume every message.
func TestSelectorIsRefused(t *testing.T) {
	runScenario(t, startReplayedLeveret(t), "selector", func(r *scenarioRun) {
		r.queue("q", "classic")
		s := r.connect()
		l, p := s.attachFrame(roleReceiver, jmsSource(with{"filter": symbolMap{
			"jms-selector": describedAs{uint64(0x468c00000004), "color = 'red'"}}}))
		s.quietly(p)
		s.quietly(l.creditFrame(9), "attach")
		s.expectParts("detach(", "amqp:not-implemented", "jms-selector")
	}, "")
}
