package crash

import (
	"errors"
	"maps"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// A feature is a path that messages take through the broker, such as TTL with dead-lettering. A
// kill must neither lose nor duplicate messages on that path.
type feature struct {
	name    string
	declare func(c *client.Channel) error
	message func(n int, random *rand.Rand) amqp.Publishing
	route   [2]string // exchange and routing key to publish to
	target  string    // queue in which the messages arrive
	// check, if not nil, makes further checks on the arrived messages, which are in queue order.
	check func(t *testing.T, arrived []amqp.Delivery)
}

func numbered(n int) amqp.Publishing {
	return amqp.Publishing{DeliveryMode: amqp.Persistent, MessageId: strconv.Itoa(n), Body: []byte(strconv.Itoa(n))}
}

func features() []feature {
	plain := func(n int, _ *rand.Rand) amqp.Publishing { return numbered(n) }
	return []feature{
		{"expired to another queue", func(c *client.Channel) error {
			c.Declare("ttl.dead", true, nil)
			c.Declare("ttl", true, amqp.Table{"x-message-ttl": 40, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "ttl.dead"})
			return nil
		}, plain, [2]string{"", "ttl"}, "ttl.dead", nil},
		{"expired at least once", func(c *client.Channel) error {
			c.Declare("sure.dead", true, nil)
			c.Declare("sure", true, amqp.Table{"x-queue-type": "quorum", "x-message-ttl": 40, "x-overflow": "reject-publish", "x-dead-letter-strategy": "at-least-once",
				"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "sure.dead"})
			return nil
		}, plain, [2]string{"", "sure"}, "sure.dead", nil},
		{"delayed", func(c *client.Channel) error {
			c.Declare("delayed", true, nil)
			return errors.Join(c.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "fanout"}),
				c.QueueBind("delayed", "", "later", false, nil))
		}, func(n int, random *rand.Rand) amqp.Publishing {
			m := numbered(n)
			m.Headers = amqp.Table{"x-delay": random.IntN(300)}
			return m
		}, [2]string{"later", ""}, "delayed", nil},
		{"deduplicated", func(c *client.Channel) error {
			c.Declare("dedup", true, amqp.Table{"x-message-deduplication": true, "x-deduplication-header": "message-id", "x-cache-size": 1_000_000})
			return nil
		}, func(n int, _ *rand.Rand) amqp.Publishing {
			m := numbered(n)
			m.MessageId = strconv.Itoa(n / 3) // each key three times
			return m
		}, [2]string{"", "dedup"}, "dedup", nil},
		{"priorities", func(c *client.Channel) error {
			c.Declare("prio", true, amqp.Table{"x-max-priority": 9})
			return nil
		}, func(n int, _ *rand.Rand) amqp.Publishing {
			m := numbered(n)
			m.Priority = uint8(n * 7 % 10)
			return m
		}, [2]string{"", "prio"}, "prio", checkPriorityOrder},
	}
}

func checkPriorityOrder(t *testing.T, arrived []amqp.Delivery) {
	t.Helper()
	for i := 1; i < len(arrived); i++ {
		a, b := arrived[i-1], arrived[i]
		x, y := messageNumber(t, a), messageNumber(t, b)
		if a.Priority < b.Priority || a.Priority == b.Priority && x > y {
			t.Fatalf("message %d of priority %d comes before %d of %d", x, a.Priority, y, b.Priority)
		}
	}
}

func messageNumber(t *testing.T, d amqp.Delivery) int {
	t.Helper()
	n, err := strconv.Atoi(string(d.Body))
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// TestFeaturesKill kills the broker while all features are in use. Every confirmed message must
// eventually arrive, and none may arrive twice.
func TestFeaturesKill(t *testing.T) {
	if harness.External() {
		t.Skip("an external broker gives weaker guarantees")
	}
	t.Parallel()
	api := "127.0.0.1:" + testkit.ReservePort(t)
	broker := harness.StartWith(t, harness.Options{Arguments: []string{"--http", api}})
	c := client.Open(t, broker.URL())
	all := features()
	sent, confirmed := make([]int, len(all)), make([]map[int]bool, len(all))
	for i := range all {
		if err := all[i].declare(c); err != nil {
			t.Fatal(err)
		}
		confirmed[i] = map[int]bool{}
	}
	rounds := envInt(t, "LEVERET_FEATURE_ROUNDS", 4)
	for round := range rounds {
		random := rand.New(rand.NewPCG(uint64(round), 7))
		var done []<-chan map[int]bool
		for i := range all {
			done = append(done, all[i].startPublishing(t, broker.URL(), &sent[i],
				rand.New(rand.NewPCG(uint64(round), uint64(i)))))
		}
		time.Sleep(time.Duration(100+random.IntN(500)) * time.Millisecond)
		broker.Kill()
		for i := range all {
			maps.Copy(confirmed[i], <-done[i])
		}
		broker.Start()
	}
	for i := range all {
		t.Run(all[i].name, func(t *testing.T) { all[i].checkArrivals(t, broker.URL(), api, sent[i], confirmed[i]) })
	}
}

// startPublishing publishes until the connection closes. The returned channel then yields the set
// of confirmed messages.
func (f *feature) startPublishing(t *testing.T, url string, sent *int, random *rand.Rand) <-chan map[int]bool {
	t.Helper()
	c, err := amqp.Dial(url)
	if err != nil {
		t.Fatal(err)
	}
	ch, err := c.Channel()
	if err == nil {
		err = ch.Confirm(false)
	}
	if err != nil {
		t.Fatal(err)
	}
	acks := ch.NotifyPublish(make(chan amqp.Confirmation, 1<<16))
	first, out := *sent, make(chan map[int]bool, 1)
	published := make(chan struct{})
	go func() {
		defer close(published)
		for ok := true; ok; *sent++ {
			ok = ch.PublishWithContext(t.Context(), f.route[0], f.route[1], false, false,
				f.message(*sent, random)) == nil
			if *sent%50 == 49 {
				time.Sleep(5 * time.Millisecond) // leave capacity for the other features
			}
		}
		_ = c.Close() // the broker has been killed
	}()
	go func() {
		confirmed := map[int]bool{}
		for a := range acks {
			if a.Ack {
				confirmed[first+int(a.DeliveryTag)-1] = true
			}
		}
		<-published
		out <- confirmed
	}()
	return out
}

// pending returns how many messages the exchange or queue that they were published to still holds.
func (f *feature) pending(api string) (int, error) {
	if exchange := f.route[0]; exchange != "" {
		return client.Delayed(api, exchange)
	}
	return client.Backlog(api, f.route[1])
}

// checkArrivals waits until every confirmed message has arrived, and checks for duplicates.
func (f *feature) checkArrivals(t *testing.T, url, api string, sent int, confirmed map[int]bool) {
	t.Helper()
	key := func(n int) string { return f.message(n, rand.New(rand.NewPCG(0, 0))).MessageId }
	wanted := map[string]bool{}
	for n := range confirmed {
		wanted[key(n)] = true
	}
	c := client.Open(t, url)
	var arrived []amqp.Delivery
	got := map[string]int{}
	for end, timedOut := time.Now().Add(client.Timeout), false; ; {
		d, ok, err := c.Get(f.target, false)
		if err != nil {
			t.Fatal(err)
		}
		if ok {
			arrived = append(arrived, d)
			got[d.MessageId]++
			delete(wanted, d.MessageId)
			continue
		}
		if len(wanted) == 0 || timedOut {
			break
		}
		if timedOut = time.Now().After(end); timedOut { // read the queue once more after checking the source
			if count, err := f.pending(api); count > 0 || err != nil {
				t.Fatalf("%d messages are stuck on their way to %s (error: %v)", count, f.target, err)
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
	for id := range wanted {
		t.Errorf("confirmed message %s is lost", id)
	}
	for id, n := range got {
		if n > 1 {
			t.Errorf("message %s arrived %d times", id, n)
		}
	}
	if f.check != nil {
		f.check(t, arrived)
	}
	t.Logf("%d sent, %d confirmed, %d arrived", sent, len(confirmed), len(arrived))
	if len(confirmed) == 0 {
		t.Error("nothing was confirmed")
	}
}
