package crash

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

const streamQueue = "crash.stream"

// TestStreamKill kills the broker while a stream is written and read. After each kill, the offsets
// must have no gaps, every confirmed message must be present once and in order, and every offset
// that a reader has seen must still hold the same message.
func TestStreamKill(t *testing.T) {
	broker := harness.Start(t)
	c := client.Open(t, broker.URL())
	c.Declare(streamQueue, true, amqp.Table{"x-queue-type": "stream", "x-stream-max-segment-size-bytes": int64(10e6)})
	sent, confirmed, seen := 0, map[int]bool{}, map[int64]string{}
	for round := range envInt(t, "LEVERET_STREAM_ROUNDS", 3) {
		random := rand.New(rand.NewPCG(uint64(round), 3))
		read := readStream(t, broker.URL())
		wrote := writeStream(t, broker.URL(), &sent)
		time.Sleep(time.Duration(100+random.IntN(500)) * time.Millisecond)
		broker.Kill()
		maps.Copy(confirmed, <-wrote)
		maps.Copy(seen, <-read)
		broker.Start()
		all := readWholeStream(t, broker.URL())
		checkStream(t, all, confirmed, seen)
		t.Logf("round %d: %d messages, %d confirmed, %d seen", round, len(all), len(confirmed), len(seen))
	}
}

func streamBody(n int) string { return fmt.Sprint(n, " ", strings.Repeat("x", n%9000)) }

// writeStream publishes until the connection closes. The returned channel then yields the set of
// confirmed messages.
func writeStream(t *testing.T, url string, sent *int) <-chan map[int]bool {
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
	acks := ch.NotifyPublish(make(chan amqp.Confirmation, 1<<20))
	first, stopped := *sent, make(chan struct{})
	go func() {
		defer close(stopped)
		for ch.Publish("", streamQueue, false, false, amqp.Publishing{Body: []byte(streamBody(*sent))}) == nil {
			*sent++
		}
		*sent++
		c.Close()
	}()
	out := make(chan map[int]bool, 1)
	go func() {
		confirmed := map[int]bool{}
		for a := range acks {
			if a.Ack {
				confirmed[first+int(a.DeliveryTag)-1] = true
			}
		}
		<-stopped // the next round reads *sent
		out <- confirmed
	}()
	return out
}

// readStream consumes new messages until the connection closes. The returned channel then yields
// their bodies by offset.
func readStream(t *testing.T, url string) <-chan map[int64]string {
	c, err := amqp.Dial(url)
	if err != nil {
		t.Fatal(err)
	}
	ch, err := c.Channel()
	if err == nil {
		err = ch.Qos(500, 0, false)
	}
	if err != nil {
		t.Fatal(err)
	}
	deliveries, err := ch.Consume(streamQueue, "", false, false, false, false, nil)
	if err != nil {
		t.Fatal(err)
	}
	out := make(chan map[int64]string, 1)
	go func() {
		seen := map[int64]string{}
		for d := range deliveries {
			seen[d.Headers["x-stream-offset"].(int64)] = string(d.Body)
			if d.Ack(false) != nil {
				break
			}
		}
		c.Close()
		out <- seen
	}()
	return out
}

// readWholeStream returns the bodies of all messages in offset order.
func readWholeStream(t *testing.T, url string) (bodies []string) {
	c := client.Open(t, url)
	defer c.Close()
	n, _ := c.Ready(streamQueue)
	c.Prefetch(500)
	deliveries := c.Subscribe(streamQueue, "", false, amqp.Table{"x-stream-offset": "first"})
	for len(bodies) < n {
		d := client.Take(t, deliveries, 1)[0]
		if at := d.Headers["x-stream-offset"].(int64); at != int64(len(bodies)) || d.Redelivered {
			t.Fatalf("offset %d, redelivered %v, want %d", at, d.Redelivered, len(bodies))
		}
		bodies = append(bodies, string(d.Body))
		if err := d.Ack(false); err != nil {
			t.Fatal(err)
		}
	}
	return bodies
}

func checkStream(t *testing.T, all []string, confirmed map[int]bool, seen map[int64]string) {
	t.Helper()
	present, last := map[int]bool{}, -1
	for at, body := range all {
		n := 0
		if _, err := fmt.Sscan(body, &n); err != nil || n <= last || body != streamBody(n) {
			t.Fatalf("offset %d holds message %d after %d: %v", at, n, last, err)
		}
		present[n], last = true, n
	}
	for n := range confirmed {
		if !present[n] {
			t.Errorf("message %d was confirmed and is lost", n)
		}
	}
	for at, body := range seen {
		if at >= int64(len(all)) || all[at] != body {
			t.Errorf("offset %d was seen and holds another message now", at)
		}
	}
}

func prepareStream(t *testing.T, c *client.Channel) {
	c.Declare("stream.work", true, amqp.Table{"x-queue-type": "stream"})
	c.Publish("stream.work", amqp.Transient, "a", "b", "c")
	if err := client.Take(t, consumeTracked(t, c, "reader"), 2)[1].Ack(true); err != nil {
		t.Fatal(err)
	}
}

// consumeTracked consumes a stream from the offset stored for tag, or from the beginning if there
// is none.
func consumeTracked(t *testing.T, c *client.Channel, tag string) <-chan amqp.Delivery {
	t.Helper()
	c.Prefetch(10)
	deliveries := c.Subscribe("stream.work", tag, false, amqp.Table{"x-stream-offset": "first", "x-stream-automatic-offset-tracking": true})
	return deliveries
}

// checkStreamAfterRestart checks that messages survive regardless of their delivery mode, that they
// are not flagged as redelivered, and that a reader resumes at its stored offset.
func checkStreamAfterRestart(t *testing.T, c *client.Channel, _ bool) {
	c.Publish("stream.work", amqp.Transient, "d")
	if got := client.Bodies(client.Take(t, consumeTracked(t, c, "other"), 4)); got != "a b c d" {
		t.Errorf("a new reader got %s", got)
	}
	if got := client.Take(t, consumeTracked(t, c, "reader"), 2); client.Bodies(got) != "c d" || got[0].Redelivered {
		t.Errorf("the reader got %s, redelivered %v", client.Bodies(got), got[0].Redelivered)
	}
}
