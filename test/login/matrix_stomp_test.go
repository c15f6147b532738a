package login_test

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/testkit/stomptest"
)

// stompOperation sends frames, each given as its command and headers, separated by spaces. It counts as allowed if the
// receipt of a following DISCONNECT arrives.
func stompOperation(via transport, changes bool, needs string, frames ...string) operation {
	op := newOperation(via.title+": "+strings.Join(frames, ", "), changes, needs)
	op.run = func(a *actor) bool {
		c := stomptest.New(a.t, via.dial(a.t, a.m.entry, nil))
		defer c.Close()
		if strings.Contains(needs, "*") {
			defer a.awaitTemporaryQueues()
		}
		script := stomptest.NewFrame("CONNECT", "", "accept-version:1.2", "host:v", "login:"+a.name,
			"passcode:"+a.password).Encode()
		for _, f := range frames {
			words := strings.Fields(f)
			script += stomptest.NewFrame(words[0], "", words[1:]...).Encode()
		}
		err := c.WriteString(script)
		// A consumer must have its message before it disconnects.
		disconnectAfter := map[bool]string{true: "MESSAGE", false: "CONNECTED"}[slices.Contains(op.needs, "read:q")]
		for f := (stomptest.Frame{}); err == nil; {
			switch f, err = c.ReadFrame(); f.Command {
			case disconnectAfter:
				err = c.WriteFrame("DISCONNECT", "", "receipt:1")
			case "RECEIPT":
				return true
			case "ERROR":
				// As in RabbitMQ, a foreign user-id is a failed precondition.
				m := f.Get("message")
				if m != "access_refused" && m != "Bad CONNECT" && !strings.Contains(f.Body, "user_id") {
					a.t.Errorf("%s: %v", op.name, f)
				}
				return false
			}
		}
		a.t.Fatalf("%s: %v", op.name, err)
		return false
	}
	return op
}

// stompOperations precede each message with a permitted one, whose authorization must not carry over.
func stompOperations() []operation {
	const (
		permitted = "SEND destination:/exchange/amq.direct/unbound"
		unbound   = "SEND destination:/topic/unbound"
		toKey     = "+write:topic/unbound write:topic write:topic/key"
		fromKey   = "read:topic read:topic/key"
		durable   = "destination:/topic/key id:1 durable:true auto-delete:false x-queue-name:"
	)
	send := func(headers, needs string) operation {
		return stompOperation(overSTOMP, changes, "+write:amq.direct "+needs, permitted, "SEND "+headers)
	}
	subscribe := func(via transport, destination string, changes bool, needs string) operation {
		return stompOperation(via, changes, needs, "SUBSCRIBE id:1 destination:"+destination)
	}
	return []operation{
		send("destination:/exchange/fanout", "write:fanout"),
		send("destination:/amq/queue/target", "write:amq.default"),
		send("destination:/reply-queue/target", "write:amq.default"),
		send("destination:/queue/target", "configure:target write:amq.default"),
		send("destination:/exchange/fanout user-id:other", "write:fanout tag:impersonator"),
		stompOperation(overSTOMP, reads, "write:amq.direct configure:amq.gen* read:amq.gen*",
			permitted+" reply-to:/temp-queue/r"),
		stompOperation(overSTOMP, changes, toKey, unbound, "SEND destination:/exchange/topic/key"),
		stompOperation(overWebSTOMP, changes, toKey, unbound, "SEND destination:/topic/key"),
		stompOperation(overSTOMP, changes, toKey, "BEGIN transaction:t", unbound+" transaction:t",
			"SEND destination:/topic/key transaction:t", "COMMIT transaction:t"),
		subscribe(overSTOMP, "/amq/queue/q", changes, "read:q"),
		subscribe(overSTOMP, "/queue/q", changes, "configure:q read:q"),
		subscribe(overSTOMP, "/exchange/topic/key", reads, useQueue("stomp-subscription-*")+fromKey),
		subscribe(overWebSTOMP, "/topic/key", reads, useQueue("stomp-subscription-*")+fromKey),
		stompOperation(overSTOMP, changes, useQueue("new")+fromKey, "SUBSCRIBE "+durable+"new"),
	}
}
