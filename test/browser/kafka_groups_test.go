package browser

import (
	"os"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/server"
)

// TestKafkaGroups follows a lagging group from the list to its page, resets its offsets and deletes it.
func TestKafkaGroups(t *testing.T) {
	axe, err := os.ReadFile("axe/node_modules/axe-core/axe.min.js")
	if err != nil {
		t.Fatalf("%v (test/setup.sh installs axe-core)", err)
	}
	n := start(t)
	n.stop()
	n.options.Kafka = server.Kafka{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}}, AllowAnonymous: new(true),
		InitialRebalanceDelay: -1}
	n.startServer()
	p := n.openUI("#/stream/super-streams")
	p.do(chromedp.Evaluate[chromedp.Void](string(axe) + "; 0"))
	checkPage := func(name string) {
		p.emulate(360, "dark")
		p.checkPage(name + " at 360 px")
		p.emulate(1280, "light")
		p.checkPage(name + " at 1280 px")
	}
	p.click("Show Kafka groups")
	p.see("No consumer groups.")

	client, err := kgo.NewClient(kgo.SeedBrokers(n.server.KafkaAddr()), kgo.ClientID(markup), kgo.ConsumerGroup(markup),
		kgo.DisableAutoCommit(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	n.must(err)
	defer client.Close()
	_, err = kadm.NewClient(client).CreateTopic(t.Context(), 2, -1, nil, "orders")
	n.must(err)
	for range 10 {
		n.must(client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders"}).FirstErr())
	}
	client.AddConsumeTopics("orders")
	n.must(client.PollRecords(t.Context(), 1).Err())
	n.must(client.CommitUncommittedOffsets(t.Context()))
	p.seeRow("Consumer groups", markup+"|", "Stable|orders|1|9")
	checkPage("the list")
	p.click(markup)
	p.see("1 member, lag 9.")
	p.seeRow("Partitions", "orders|0|orders-0|1|10|9|")
	p.seeRow("Partitions", "orders|1|orders-1|–|0|–|never|"+markup)
	p.seeRow("Members", "|"+markup+"|none|127.0.0.1|2")
	checkPage("a group")

	client.Close()
	p.see("The group expires at")
	p.click("Reset offsets…")
	p.see("The group will read 1 message again.")
	p.clickElement("the choice Offset", `document.querySelector("input[value=offset]").parentElement`)
	p.fill("New offset", "4")
	p.selectOption("Topic", "orders")
	p.allowError("status of 400")
	p.fill("Partitions", "7")
	p.see("has no partition 7")
	p.fill("Partitions", "0")
	p.see("Sets the offset of 1 partition. The group will skip 3 unread messages.")
	checkPage("the form")
	p.click("Reset offsets")
	p.seeRow("Partitions", "orders|0|orders-0|4|10|6|")

	p.allowError("status of 404") // the page may poll once more
	p.click("Delete…")
	p.click("Delete group")
	p.see("No consumer groups.")
}
