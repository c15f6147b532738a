package contract_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/internal/testkit/wstest"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/stomp"
)

func stompProtocol(web bool, logger *slog.Logger) protocol {
	p := protocol{name: "STOMP 1.2", label: "stomp", dial: dialSTOMP, terse: true, heartbeats: true}
	p.start = func(_ *testing.T, b *broker.Broker) *frontend.Acceptor {
		s := stomp.New(stomp.Options{Broker: b, Logger: logger,
			Timeouts: frontend.Timeouts{RefusedLogin: silentClose(logger)}})
		return map[bool]*frontend.Acceptor{false: s.Acceptor, true: s.WebAcceptor}[web]
	}
	p.beginPublish = func(size int) string {
		return fmt.Sprintf("SEND\ndestination:/amq/queue/q\ncontent-length:%d\n\n", size)
	}
	return p.over(web, wstest.Options{Subprotocols: []string{"v12.stomp"}, Text: true})
}

// stompReplyCodes maps the message header of an ERROR frame to the reply code that the contract expects.
var stompReplyCodes = map[string]int{"connection_forced": 320, "Bad CONNECT": 403, "access_refused": 403,
	"precondition_failed": 406, "Invalid destination": 406, "not_allowed": 530}

func dialSTOMP(c *client, user, password string) {
	s, published, delivered := stomptest.NewConn(c.nc), 0, make(chan string, 1000)
	s.Timeout = 24 * time.Hour // the tests have their own
	c.publish = func(queue, body string) {
		published++
		prefix := "destination:/amq/queue/"
		if queue == "nowhere" { // only a reply may lack its queue
			prefix = "destination:/reply-queue/"
		}
		_ = s.WriteFrame("SEND", body, prefix+queue, fmt.Sprint("receipt:", published))
	}
	c.consume = func(queue string) {
		_ = s.WriteFrame("SUBSCRIBE", "", "destination:/amq/queue/"+queue, "id:"+queue, "ack:client-individual")
	}
	c.ack = func(uint64) { _ = s.WriteFrame("ACK", "", "id:"+<-delivered) } // the tests acknowledge in order
	_ = s.WriteFrame("CONNECT", "", "accept-version:1.2", "login:"+user, "passcode:"+password,
		fmt.Sprintf("heart-beat:%d,0", 1000*int(c.keepAlive)))
	go func() { // ends when the server or the test closes the socket
		defer c.nc.Close()
		for tag := 0; ; {
			f, err := s.ReadFrame()
			switch code, known := stompReplyCodes[f.Get("message")]; {
			case err != nil:
				return
			case f.Command == "CONNECTED":
				c.report("open")
			case f.Command == "RECEIPT":
				c.report("confirm %s", f.Get("receipt-id"))
			case f.Command == "MESSAGE":
				tag++
				delivered <- f.Get("ack")
				c.report("message %d %s", tag, f.Body)
			case known:
				c.report("error %d", code)
			default:
				c.report("%v", f)
			}
		}
	}()
}

func (n *node) connectSTOMP() *stomptest.Client {
	return stomptest.New(n.t, n.dialTCP("stomp")).Connect()
}

func TestSTOMPConsumerLimit(t *testing.T) {
	n := startNodeWith(t, protocol{}, broker.Options{Limits: broker.NodeLimits{ConsumersPerChannel: 1}},
		stompProtocol(false, quiet))
	for _, further := range [][]string{{"SUBSCRIBE", "id:2"}, {"SEND", "reply-to:/temp-queue/r"}} {
		c := n.connectSTOMP()
		c.Do("SUBSCRIBE", "", "destination:/amq/queue/q", "id:1")
		c.Send(further[0], "", "destination:/amq/queue/q", further[1])
		c.Expect("ERROR", "message:not_allowed")
	}
}

// A stream cannot requeue or dead-letter.
func TestSTOMPRefusesNackOnStream(t *testing.T) {
	n := startNodeWith(t, protocol{pulls: true}, broker.Options{}, stompProtocol(false, quiet))
	n.connectSTOMP().Do("SEND", "m", "destination:/amq/queue/q")
	for _, requeue := range []string{"requeue:true", "requeue:false"} {
		c := n.connectSTOMP()
		c.Do("SUBSCRIBE", "", "destination:/amq/queue/q", "id:1", "ack:client", "prefetch-count:1",
			"x-stream-offset:first")
		c.Send("NACK", "", "id:"+c.ExpectMessage("m").Get("ack"), requeue)
		c.Expect("ERROR", "message:not_implemented")
	}
}

// A name of 257 bytes would be stored as "q".
func TestSTOMPRefusesLongNames(t *testing.T) {
	n, long := startNodeWith(t, protocol{}, broker.Options{}, stompProtocol(false, quiet)), strings.Repeat("q", 257)
	for _, prefix := range []string{"/queue/", "/amq/queue/", "/reply-queue/", "/topic/", "/exchange/",
		"/exchange/amq.topic/"} {
		for _, command := range []string{"SEND", "SUBSCRIBE"} {
			c := n.connectSTOMP()
			c.Send(command, "", "destination:"+prefix+long, "id:1", "receipt:1")
			c.Expect("ERROR")
		}
	}
	if got := n.declareQueue(); got.Messages+got.Consumers != 0 {
		t.Errorf("queue %+v, want it unused", got)
	}
}
