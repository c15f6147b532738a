package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/stomptest"
)

// stompWorkload returns the workload whose clients use STOMP. The rules of load apply, with the receipt of a SEND as
// the confirm, except for the rule on acknowledgements.
func stompWorkload() workload {
	w := quorumWorkload("load.stomp.quorum")
	w.stomp = true
	return w
}

// withSTOMP calls use with a new connection, if the node accepts one.
func withSTOMP(ctx context.Context, url string, use func(c *stomptest.Conn)) {
	_ = withSocket(ctx, url, "61613", func(nc net.Conn) error { // the caller connects again
		c := stomptest.NewConn(nc)
		c.Timeout = 24 * time.Hour
		_, err := c.Login()
		if err == nil {
			use(c)
		}
		return err
	})
}

// publishSTOMP publishes until the connection fails, which it also does when a message is refused.
func (l *load) publishSTOMP(ctx context.Context, c *stomptest.Conn, node int) {
	l.publishBatches(ctx, node, func(channel int, numbers []int) bool {
		for _, number := range numbers {
			if c.WriteFrame("SEND", string(l.body(number)), "destination:/amq/queue/"+l.queue, "persistent:true",
				fmt.Sprint("receipt:", number), "amqp-message-id:"+fmt.Sprint(channel, number)) != nil {
				return false
			}
		}
		for _, number := range numbers {
			f, err := c.ReadFrame()
			if err != nil || f.Command == "ERROR" {
				return false
			}
			if f.Command != "RECEIPT" || f.Get("receipt-id") != fmt.Sprint(number) {
				l.t.Errorf("%s: got %v, want the receipt of message %d", l.queue, f, number)
				return false
			}
			l.recordConfirm(number)
		}
		return true
	})
}

// consumeSTOMP takes messages until the connection or the subscription fails.
func (l *load) consumeSTOMP(c *stomptest.Conn) {
	err := c.WriteFrame("SUBSCRIBE", "", "id:0", "destination:/amq/queue/"+l.queue, "ack:client-individual",
		fmt.Sprint("prefetch-count:", window))
	for last := map[int]int{}; err == nil; {
		var f stomptest.Frame
		if f, err = c.ReadFrame(); err != nil || f.Command != "MESSAGE" {
			return
		}
		l.recordDelivery(&amqp.Delivery{MessageId: f.Get("amqp-message-id"), Body: []byte(f.Body),
			Redelivered: f.Get("redelivered") == "true"}, last)
		command := "ACK"
		if rand.IntN(100) == 0 {
			command = "NACK"
		}
		err = c.WriteFrame(command, "", "id:"+f.Get("ack"))
	}
}
