package browser

import (
	"os"
	"testing"

	amqp10 "github.com/Azure/go-amqp"
	"github.com/chromedp/chromedp"
)

// addAMQP10Client connects a client whose names are markup. In session 0, it publishes three messages to the queue jobs
// and leaves two deliveries unsettled. In session 1, it reads the stream events with a filter.
func (n *node) addAMQP10Client() {
	n.t.Helper()
	ctx := n.t.Context()
	n.callAPI("PUT", "queues/%2F/jobs", `{"durable":true}`)
	n.callAPI("PUT", "queues/%2F/events", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
	conn, err := amqp10.Dial(ctx, n.server.URL(), &amqp10.ConnOptions{ContainerID: "app" + markup})
	n.must(err)
	n.t.Cleanup(func() { _ = conn.Close() })
	s, err := conn.NewSession(ctx, nil)
	n.must(err)
	sender, err := s.NewSender(ctx, "/queues/jobs", &amqp10.SenderOptions{Name: "out" + markup})
	n.must(err)
	for range 3 {
		n.must(sender.Send(ctx, amqp10.NewMessage([]byte("a job")), nil))
	}
	receiver, err := s.NewReceiver(ctx, "/queues/jobs", &amqp10.ReceiverOptions{Name: "in" + markup, Credit: -1})
	n.must(err)
	n.must(receiver.IssueCredit(2))
	s, err = conn.NewSession(ctx, nil)
	n.must(err)
	_, err = s.NewReceiver(ctx, "/queues/events", &amqp10.ReceiverOptions{Name: "reader", Credit: 10,
		Filters: []amqp10.LinkFilter{amqp10.NewLinkFilter("wanted", 0x174, map[string]any{"region": markup})}})
	n.must(err)
	n.awaitAPI("queues/%2F/jobs", `"messages_unacknowledged":2`)
}

// TestAMQP10Connection follows an AMQP 1.0 client from the connection list to its links and queues, and cancels a
// consumer in session 0.
func TestAMQP10Connection(t *testing.T) {
	axe, err := os.ReadFile("axe/node_modules/axe-core/axe.min.js")
	if err != nil {
		t.Fatalf("%v (test/setup.sh installs axe-core)", err)
	}
	n := start(t)
	n.addAMQP10Client()
	p := n.openUI("#/queues/%2F/events")
	p.do(chromedp.Evaluate[chromedp.Void](string(axe) + "; 0"))
	p.clickTab("clients")
	p.seeRow("Consumers", "app"+markup+"|AMQP 1.0|0|Active")

	p.navigate("#/queues/%2F/jobs")
	p.see("2 unacked · link credit 0")
	p.see("published with")

	p.navigate("#/connections")
	p.see("2 connections from 2 clients") // with that of the test node
	p.click("app" + markup)
	p.see("Container ID")
	p.seeRow("Sessions", "0|1|1|2|")
	p.seeRow("Incoming links (publishers)", "0|0|out"+markup+"|/queues/jobs|mixed|", "|3|0")
	p.seeRow("Outgoing links (consumers)", "0|1|in"+markup+"|/queues/jobs|unsettled|–|0|2|2|Cancel…")
	p.seeRow("Outgoing links (consumers)", "1|0|reader|/queues/events|unsettled|wanted: region = "+markup+"|10|0|0")
	p.emulate(360, "dark")
	p.checkPage("an AMQP 1.0 connection at 360 px")
	p.emulate(1280, "light")
	p.checkPage("an AMQP 1.0 connection at 1280 px")

	p.clickNear("in"+markup, "Cancel…")
	p.see("Its link will be detached, which requeues 2 unacknowledged messages.")
	p.click("Cancel consumer")
	p.seeRow("Sessions", "0|1|0|0|")
	n.awaitAPI("queues/%2F/jobs", `"messages_ready":3`)
}
