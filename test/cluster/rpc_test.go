package cluster

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// rpcClients is the number of concurrent RPC clients, and callsPerClient is the number of calls
// that each makes.
const rpcClients, callsPerClient = 40, 50

// runRPC lets many clients on two nodes call an RPC server on a third node. As in simple RPC
// clients, each call declares its own exclusive reply queue.
func runRPC(t *testing.T, nodes []*node) {
	server := nodes[0].open()
	server.Declare("calls", false, nil)
	requests := server.Deliveries("calls", true)
	go func() { // exits when the channel closes
		for d := range requests {
			server.Send("", d.ReplyTo, amqp.Publishing{
				CorrelationId: d.CorrelationId, Body: append([]byte("re: "), d.Body...),
			})
		}
	}()
	began := time.Now()
	var all sync.WaitGroup
	for i := range rpcClients {
		ch := nodes[1+i%2].open()
		all.Go(func() {
			for k := range callsPerClient {
				if err := callOnce(ch, fmt.Sprint(i, ".", k)); err != nil {
					t.Errorf("call %d of client %d: %v", k, i, err)
					return
				}
			}
		})
	}
	all.Wait()
	t.Logf("%.0f exclusive queues per second", rpcClients*callsPerClient/time.Since(began).Seconds())
}

func callOnce(ch *client.Channel, text string) error {
	q, err := ch.QueueDeclare("", false, false, true, false, nil)
	if err != nil {
		return err
	}
	answers, err := ch.Consume(q.Name, text, true, true, false, false, nil)
	if err != nil {
		return err
	}
	if err = ch.PublishWithContext(context.Background(), "", "calls", true, false,
		amqp.Publishing{ReplyTo: q.Name, CorrelationId: text, Body: []byte(text)}); err != nil {
		return err
	}
	if d := <-answers; string(d.Body) != "re: "+text || d.CorrelationId != text {
		return fmt.Errorf("unexpected reply to %s: %q", text, d.Body)
	}
	_, err = ch.QueueDelete(q.Name, false, false, false)
	return err
}
