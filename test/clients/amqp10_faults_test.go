package clients

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

const faultRulePath = "/parameters/fault/%2F/r"

// amqp10Faults is a broker in testing mode with a fake clock and the queue q, and an AMQP 1.0 session.
type amqp10Faults struct {
	*testing.T
	ctx      context.Context
	broker   *server.Server
	clock    *servertest.Clock
	observer *client.Channel
	conn     *amqp.Conn
	session  *amqp.Session
}

func runAMQP10Faults(t *testing.T, name string, test func(f *amqp10Faults)) {
	t.Run(name, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		f := &amqp10Faults{T: t, ctx: ctx, clock: servertest.NewClock(time.Now())}
		f.broker = servertest.Start(t, servertest.Options{
			Testing: true, Dir: t.TempDir(), HTTP: "127.0.0.1:0", Clock: f.clock})
		f.observer = client.Open(t, f.broker.URL())
		f.observer.Declare("q", true, nil)
		f.check(f.connect())
		test(f)
	})
}

func (f *amqp10Faults) check(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *amqp10Faults) connect() error {
	conn, err := amqp.Dial(f.ctx, "amqp://guest:guest@"+f.broker.Addr(), nil)
	if err != nil {
		return err
	}
	f.Cleanup(func() { _ = conn.Close() }) // a fault may have closed it
	f.conn = conn
	f.session, err = conn.NewSession(f.ctx, nil)
	return err
}

func (f *amqp10Faults) api(method, path, body string) string {
	f.Helper()
	return apitest.Client{URL: "http://guest:guest@" + f.broker.HTTPAddr() + "/api"}.Call(f, method, path, body)
}

// setRule sets a rule for q that hits once.
func (f *amqp10Faults) setRule(on, do string, skip int, more string) {
	f.Helper()
	f.api("PUT", faultRulePath,
		fmt.Sprintf(`{"value":{"on":%q,"do":%q,"match":"^q$","skip":%d,"times":1%s}}`, on, do, skip, more))
}

func (f *amqp10Faults) sender(o *amqp.SenderOptions) *amqp.Sender {
	f.Helper()
	s, err := f.session.NewSender(f.ctx, "/queues/q", o)
	f.check(err)
	return s
}

func (f *amqp10Faults) receiver() *amqp.Receiver {
	f.Helper()
	r, err := f.session.NewReceiver(f.ctx, "/queues/q", &amqp.ReceiverOptions{Credit: 10})
	f.check(err)
	return r
}

func durableMessage(body string) *amqp.Message {
	return &amqp.Message{Header: &amqp.MessageHeader{Durable: true}, Data: [][]byte{[]byte(body)}}
}

// send sends a message for each letter of bodies, without waiting for the outcomes.
func (f *amqp10Faults) send(s *amqp.Sender, bodies string) (receipts []amqp.SendReceipt) {
	f.Helper()
	for _, body := range bodies {
		r, err := s.SendWithReceipt(f.ctx, durableMessage(string(body)), nil)
		f.check(err)
		receipts = append(receipts, r)
	}
	return receipts
}

func (f *amqp10Faults) wantOutcomes(receipts []amqp.SendReceipt, want string) {
	f.Helper()
	var got []string
	for _, r := range receipts {
		state, err := r.Wait(f.ctx)
		f.check(err)
		got = append(got, strings.TrimPrefix(fmt.Sprintf("%T", state), "*encoding.State"))
	}
	if strings.Join(got, " ") != want {
		f.Fatalf("got the outcomes %v, want %s", got, want)
	}
}

// wantWaiting checks that a call does not finish although the broker is idle.
func (f *amqp10Faults) wantWaiting(call func(context.Context) error) {
	f.Helper()
	f.broker.Settle()
	ctx, cancel := context.WithTimeout(f.ctx, 50*time.Millisecond)
	defer cancel()
	if err := call(ctx); !errors.Is(err, context.DeadlineExceeded) {
		f.Fatalf("got %v, want the call to wait", err)
	}
}

func (f *amqp10Faults) wantNoOutcome(r *amqp.SendReceipt) {
	f.Helper()
	f.wantWaiting(func(ctx context.Context) error {
		_, err := r.Wait(ctx)
		return err
	})
}

func (f *amqp10Faults) wantError(err error, condition amqp.ErrCond, description string) {
	f.Helper()
	if e, ok := errors.AsType[*amqp.Error](err); !ok || e.Condition != condition ||
		!strings.Contains(e.Description, description) {
		f.Fatalf("got %v, want %s with %q", err, condition, description)
	}
}

// wantReset waits until the connection has ended without a close frame.
func (f *amqp10Faults) wantReset() {
	f.Helper()
	select {
	case <-f.conn.Done():
	case <-f.ctx.Done():
	}
	if e, ok := errors.AsType[*amqp.ConnError](f.conn.Err()); !ok || e.RemoteErr != nil {
		f.Fatalf("got %v, want a network error", f.conn.Err())
	}
}

// wantQueue empties q. A "*" marks a redelivered message.
func (f *amqp10Faults) wantQueue(want string) {
	f.Helper()
	f.broker.Settle()
	got := ""
	for _, d := range f.observer.Drain("q") {
		if got += string(d.Body); d.Redelivered {
			got += "*"
		}
	}
	if got != want {
		f.Fatalf("the queue has %q, want %q", got, want)
	}
}

func (f *amqp10Faults) receive(r *amqp.Receiver, body string, first bool) *amqp.Message {
	f.Helper()
	m, err := r.Receive(f.ctx, nil)
	f.check(err)
	if string(m.GetData()) != body || m.Header.FirstAcquirer != first {
		f.Fatalf("got %q with the header %+v, want %q with first-acquirer %t", m.GetData(), m.Header, body, first)
	}
	return m
}

func TestAMQP10PublishFaults(t *testing.T) {
	t.Parallel()
	for action, outcome := range map[string]string{"nack": "Rejected", "return": "Released"} {
		runAMQP10Faults(t, action, func(f *amqp10Faults) {
			f.setRule("publish", action, 1, "")
			f.wantOutcomes(f.send(f.sender(nil), "abc"), "Accepted "+outcome+" Accepted")
			f.wantQueue("ac")
		})
	}
	runAMQP10Faults(t, "delay-confirm", func(f *amqp10Faults) {
		f.setRule("publish", "delay-confirm", 1, "")
		receipts := f.send(f.sender(nil), "abc")
		f.wantOutcomes(receipts[:1], "Accepted")
		f.wantOutcomes(f.send(f.sender(nil), "d"), "Accepted") // another link does not wait
		f.wantQueue("abcd")
		f.clock.Advance(999 * time.Millisecond)
		f.wantNoOutcome(&receipts[1])
		f.wantNoOutcome(&receipts[2])
		f.clock.Advance(time.Millisecond)
		f.wantOutcomes(receipts[1:], "Accepted Accepted")
	})
	runAMQP10Faults(t, "drop-before-confirm", func(f *amqp10Faults) {
		f.setRule("publish", "drop-before-confirm", 1, "")
		s := f.sender(nil)
		f.wantOutcomes(f.send(s, "a"), "Accepted")
		if s.Send(f.ctx, durableMessage("b"), nil) == nil {
			f.Fatal("the message was accepted")
		}
		f.wantReset()
		f.wantQueue("ab")
	})
	for name, mode := range map[string]amqp.SenderSettleMode{
		"settled": amqp.SenderSettleModeSettled, "mixed": amqp.SenderSettleModeMixed,
	} {
		runAMQP10Faults(t, "drop-before-confirm loses later messages/"+name, func(f *amqp10Faults) {
			f.setRule("publish", "drop-before-confirm", 1, `,"ms":1000`)
			s := f.sender(&amqp.SenderOptions{SettlementMode: &mode})
			f.check(s.Send(f.ctx, durableMessage("a"), nil))
			for _, body := range []string{"b", "c"} {
				f.check(s.Send(f.ctx, durableMessage(body), &amqp.SendOptions{Settled: true}))
			}
			f.wantQueue("ab")
			f.api("DELETE", faultRulePath, "") // ends the freeze
			f.wantReset()
			f.wantQueue("")
		})
	}
	runAMQP10Faults(t, "close-channel", func(f *amqp10Faults) {
		f.setRule("publish", "close-channel", 0, "")
		f.wantError(f.sender(nil).Send(f.ctx, durableMessage("a"), nil), amqp.ErrCondPreconditionFailed,
			"link detached by fault rule 'r'")
		f.wantOutcomes(f.send(f.sender(nil), "b"), "Accepted")
		f.wantQueue("b")
	})
	runAMQP10Faults(t, "block", func(f *amqp10Faults) {
		f.setRule("publish", "block", 0, "")
		receipts := f.send(f.sender(nil), "a")
		other := f.sender(nil) // its attach follows the flow that closes the window
		f.wantNoOutcome(&receipts[0])
		if list := f.api("GET", "/connections", ""); !strings.Contains(list, `"state":"blocked"`) {
			f.Errorf("no connection is blocked: %s", list)
		}
		sent := make(chan error, 1)
		go func() { sent <- other.Send(f.ctx, durableMessage("b"), nil) }()
		r := f.receiver() // consumers continue
		f.receive(r, "a", true)
		f.wantWaiting(func(ctx context.Context) error {
			_, err := r.Receive(ctx, nil)
			return err
		})
		f.clock.Advance(time.Second)
		f.wantOutcomes(receipts, "Accepted")
		f.check(<-sent)
		f.receive(r, "b", true)
	})
	runAMQP10Faults(t, "header", func(f *amqp10Faults) {
		s := f.sender(nil)
		var receipts []amqp.SendReceipt
		for _, m := range []*amqp.Message{
			{ApplicationProperties: map[string]any{"x-fault": "nack"}},
			{Annotations: amqp.Annotations{"x-fault": "return"}},
			{Annotations: amqp.Annotations{"x-fault": "delay-confirm", "x-fault-ms": uint32(5)}},
			{ApplicationProperties: map[string]any{"x-fault": amqp.Symbol("nack")}},
		} {
			m.Data = [][]byte{[]byte("h")}
			r, err := s.SendWithReceipt(f.ctx, m, nil)
			f.check(err)
			receipts = append(receipts, r)
		}
		f.wantOutcomes(receipts[:2], "Rejected Released")
		f.wantNoOutcome(&receipts[2])
		f.clock.Advance(5 * time.Millisecond)
		f.wantOutcomes(receipts[2:], "Accepted Rejected")
		invalid := durableMessage("i")
		invalid.ApplicationProperties = map[string]any{"x-fault": "freeze"}
		f.wantError(s.Send(f.ctx, invalid, nil), amqp.ErrCondPreconditionFailed, "header x-fault must be nack")
		f.wantQueue("h")
	})
}

func TestAMQP10ConsumerAndConnectFaults(t *testing.T) {
	t.Parallel()
	fill := func(f *amqp10Faults) { f.wantOutcomes(f.send(f.sender(nil), "abc"), "Accepted Accepted Accepted") }
	runAMQP10Faults(t, "cancel-consumer", func(f *amqp10Faults) {
		fill(f)
		f.setRule("deliver", "cancel-consumer", 1, "")
		var err error
		for r := f.receiver(); err == nil; {
			var m *amqp.Message
			if m, err = r.Receive(f.ctx, nil); err == nil && string(m.GetData()) == "c" {
				f.Fatal("got a message after the one that has hit the rule")
			}
		}
		f.wantError(err, amqp.ErrCondDetachForced, "cancelled by fault rule 'r'")
		r := f.receiver()
		f.receive(r, "a", false)
		f.receive(r, "b", false)
	})
	runAMQP10Faults(t, "drop-connection", func(f *amqp10Faults) {
		f.wantOutcomes(f.send(f.sender(nil), "a"), "Accepted")
		f.setRule("deliver", "drop-connection", 0, `,"ms":1000`)
		r := f.receiver()
		f.check(r.AcceptMessage(f.ctx, f.receive(r, "a", true)))
		f.clock.Advance(time.Second)
		f.wantReset()
		f.wantQueue("a*")
	})
	runAMQP10Faults(t, "freeze", func(f *amqp10Faults) {
		fill(f)
		f.setRule("deliver", "freeze", 0, "")
		r := f.receiver()
		f.check(r.AcceptMessage(f.ctx, f.receive(r, "a", true)))
		f.clock.Advance(999 * time.Millisecond)
		f.wantWaiting(func(ctx context.Context) error {
			_, err := r.Receive(ctx, nil)
			return err
		})
		f.clock.Advance(time.Millisecond)
		f.receive(r, "b", true)
		f.receive(r, "c", true)
		f.check(r.Close(f.ctx))
		f.wantQueue("b*c*")
	})
	runAMQP10Faults(t, "an operator closes a frozen connection", func(f *amqp10Faults) {
		fill(f)
		f.setRule("deliver", "freeze", 0, "")
		r := f.receiver()
		f.receive(r, "a", true)
		f.observer.Close() // it has the same user
		f.api("DELETE", "/connections/username/guest", "")
		_, err := r.Receive(f.ctx, nil)
		f.wantError(err, amqp.ErrCondConnectionForced, "Connection forced")
	})
	runAMQP10Faults(t, "redeliver", func(f *amqp10Faults) {
		fill(f)
		f.setRule("ack", "redeliver", 1, "")
		r := f.receiver()
		for _, m := range []*amqp.Message{f.receive(r, "a", true), f.receive(r, "b", true), f.receive(r, "c", true)} {
			f.check(r.AcceptMessage(f.ctx, m))
		}
		f.check(r.AcceptMessage(f.ctx, f.receive(r, "b", false)))
		f.check(r.Close(f.ctx))
		f.wantQueue("")
	})
	runAMQP10Faults(t, "refuse", func(f *amqp10Faults) {
		f.api("PUT", faultRulePath, `{"value":{"on":"connect","do":"refuse","match":"^guest$","times":1}}`)
		f.wantError(f.connect(), amqp.ErrCondNotAllowed, "connection refused by fault rule 'r'")
		f.check(f.connect())
	})
}

// TestAMQP10AdvanceClock checks that an advance first handles a management request that the client has only sent, and
// the message that waits behind it.
func TestAMQP10AdvanceClock(t *testing.T) {
	t.Parallel()
	runAMQP10Faults(t, "after a declaration", func(f *amqp10Faults) {
		paired, settled := map[string]any{"paired": true}, amqp.SenderSettleModeSettled
		requests, err := f.session.NewSender(f.ctx, "/management",
			&amqp.SenderOptions{Name: "pair", Properties: paired, SettlementMode: &settled})
		f.check(err)
		const rounds = 10
		responses, err := f.session.NewReceiver(f.ctx, "/management",
			&amqp.ReceiverOptions{Name: "pair", Properties: paired, Credit: -1})
		f.check(err)
		f.check(responses.IssueCredit(rounds))
		for !strings.Contains(f.api("GET", "/leveret/amqp10/sessions", ""), fmt.Sprintf(`"credit":%d`, rounds)) {
			time.Sleep(time.Millisecond) // the client sends its flow in the background
		}
		s, err := f.session.NewSender(f.ctx, "", &amqp.SenderOptions{SettlementMode: &settled})
		f.check(err)
		for i := range rounds {
			address := fmt.Sprint("/queues/wait", i)
			f.check(requests.Send(f.ctx, &amqp.Message{
				Properties: &amqp.MessageProperties{
					MessageID: "id", To: &address, Subject: new("PUT"), ReplyTo: new("$me")},
				Value: map[string]any{"durable": true, "arguments": map[string]any{
					"x-message-ttl": 1000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "q"}},
			}, nil))
			m := durableMessage("a")
			m.Properties = &amqp.MessageProperties{To: &address}
			f.check(s.Send(f.ctx, m, nil))
			f.clock.Advance(2 * time.Second)
			f.wantQueue("a")
		}
	})
}
