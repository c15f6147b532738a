package servertest_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
)

// send publishes persistent messages and waits for their confirms.
func send(t *testing.T, ch *client.Channel, exchange string, messages ...amqp.Publishing) {
	t.Helper()
	for _, m := range messages {
		m.DeliveryMode = amqp.Persistent
		ch.PublishTo(exchange, "key", false, m)
	}
}

// declareTopology declares durable exchanges, each bound to a durable queue of the same name.
func declareTopology(t *testing.T, ch *client.Channel, kind string, exchanges map[string]amqp.Table) {
	t.Helper()
	for name, args := range exchanges {
		ch.DurableExchange(name, kind, args)
		ch.Declare(name, true, nil)
		ch.Bind(name, "key", name)
	}
}

// copyRunning copies the directory of a running broker, whose log may rename a spare file meanwhile.
func copyRunning(t *testing.T, dir string) (copied string) {
	t.Helper()
	testkit.Eventually(t, "no file is renamed during the copy", func() bool {
		copied = t.TempDir()
		err := os.CopyFS(copied, os.DirFS(dir))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
		return err == nil
	})
	return copied
}

// stoppedDirs returns two versions of a data directory: a copy taken while the broker runs, as kill
// -9 would leave it, and the directory itself after a clean shutdown.
func stoppedDirs(t *testing.T, dir string, clean func() error) map[string]string {
	t.Helper()
	killed := copyRunning(t, dir)
	if err := clean(); err != nil {
		t.Fatal(err)
	}
	return map[string]string{"kill -9": killed, "clean stop": dir}
}

// Deduplication keys on disk survive a restart, except those that were evicted. Keys in memory do
// not.
func TestDeduplicationRestart(t *testing.T) {
	dir := t.TempDir()
	s := servertest.Start(t, servertest.Options{Dir: dir})
	ch := client.Open(t, s.URL())
	declareTopology(t, ch, "x-message-deduplication", map[string]amqp.Table{
		"disk":   {"x-cache-size": int32(50), "x-cache-persistence": "disk"},
		"memory": {"x-cache-size": int32(50)},
		"short":  {"x-cache-size": int32(50), "x-cache-persistence": "disk", "x-cache-ttl": int32(1)},
	})
	keyed := func(from, to int) (ms []amqp.Publishing) {
		for i := from; i < to; i++ {
			ms = append(ms, amqp.Publishing{Headers: amqp.Table{"x-deduplication-header": fmt.Sprint("k", i)}})
		}
		return ms
	}
	for _, exchange := range []string{"disk", "memory", "short"} {
		send(t, ch, exchange, keyed(0, 80)...)
	}
	for how, dir := range stoppedDirs(t, dir, func() error { return s.Shutdown(context.Background()) }) {
		t.Run(how, func(t *testing.T) {
			ch := client.Open(t, servertest.Start(t, servertest.Options{Dir: dir}).URL())
			for exchange, want := range map[string]int{"disk": 85, "memory": 130, "short": 130} {
				send(t, ch, exchange, keyed(30, 80)...)
				if exchange == "disk" {
					send(t, ch, exchange, keyed(80, 85)...)
				}
				if got := ch.Passive(exchange).Messages; got != want {
					t.Errorf("%s: %d messages, want %d", exchange, got, want)
				}
			}
		})
	}
}

// Deleting an exchange deletes its deduplication keys, so a new exchange of the same name starts
// empty.
func TestDeduplicationDeleted(t *testing.T) {
	dir := t.TempDir()
	s := servertest.Start(t, servertest.Options{Dir: dir})
	args := amqp.Table{"x-cache-size": int32(50), "x-cache-persistence": "disk"}
	key := amqp.Publishing{Headers: amqp.Table{"x-deduplication-header": "k"}}
	for round := range 3 {
		ch := client.Open(t, s.URL())
		declareTopology(t, ch, "x-message-deduplication", map[string]amqp.Table{"disk": args})
		send(t, ch, "disk", key, key)
		if got := ch.Passive("disk").Messages; got != round+1 {
			t.Fatalf("round %d: %d messages, want %d", round, got, round+1)
		}
		if err := ch.ExchangeDelete("disk", false, false); err != nil {
			t.Fatal(err)
		}
		if round == 1 {
			if err := s.Shutdown(context.Background()); err != nil {
				t.Fatal(err)
			}
			s = servertest.Start(t, servertest.Options{Dir: dir})
		}
	}
}

// Delayed messages, including transient ones, survive a clean shutdown and kill -9. They are
// delivered in the order of their due times.
func TestDelayedRestart(t *testing.T) {
	dir := t.TempDir()
	s := servertest.Start(t, servertest.Options{Dir: dir, Clock: servertest.NewClock(startTime)})
	ch := client.Open(t, s.URL())
	declareTopology(t, ch, "x-delayed-message", map[string]amqp.Table{"later": {"x-delayed-type": "direct"}})
	var messages []amqp.Publishing
	const n = 3000
	for i := range n {
		ms := []int{3_600_000, 1400, 900}[i%3]
		messages = append(messages, amqp.Publishing{Headers: amqp.Table{"x-delay": int64(ms)},
			Body: fmt.Append(nil, ms, " ", i)})
	}
	ch.PublishTo("later", "key", true, messages...)
	if got := ch.Passive("later").Messages; got != 0 {
		t.Fatalf("%d messages arrived before their delay", got)
	}
	for how, dir := range stoppedDirs(t, dir, func() error { return s.Shutdown(context.Background()) }) {
		t.Run(how, func(t *testing.T) {
			clock := servertest.NewClock(startTime)
			ch := client.Open(t, servertest.Start(t, servertest.Options{Dir: dir, Clock: clock}).URL())
			ds := ch.Deliveries("later", true)
			clock.Advance(2 * time.Second)
			last := [2]int{}
			for range n - n/3 {
				d := client.Next(t, ds)
				var m [2]int
				if _, err := fmt.Sscan(string(d.Body), &m[0], &m[1]); err != nil {
					t.Fatal(err)
				}
				if m[0] < last[0] || m[0] == last[0] && m[1] < last[1] || d.Redelivered ||
					d.Headers["x-delay"] != int32(-m[0]) {
					t.Fatalf("%v came after %v, redelivered %t, x-delay %v", m, last, d.Redelivered,
						d.Headers["x-delay"])
				}
				last = m
			}
			if err := ch.ExchangeDelete("later", false, false); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// A broker that is killed while it releases delayed messages recovers each message exactly once,
// either in the exchange's backing queue or in the target queue.
func TestDelayedKilledWhileReleasing(t *testing.T) {
	dir := t.TempDir()
	s := servertest.Start(t, servertest.Options{Dir: dir})
	ch := client.Open(t, s.URL())
	declareTopology(t, ch, "x-delayed-message", map[string]amqp.Table{"later": {"x-delayed-type": "direct"}})
	const n = 3000
	messages := make([]amqp.Publishing, n)
	for i := range messages {
		messages[i] = amqp.Publishing{Headers: amqp.Table{"x-delay": int32(300 + i/10)}, Body: fmt.Append(nil, i),
			DeliveryMode: amqp.Persistent}
	}
	ch.PublishTo("later", "key", true, messages...)
	var killed []string
	for _, part := range []int{1, n / 3, n * 2 / 3} {
		for ch.Passive("later").Messages < part {
			if t.Context().Err() != nil {
				t.Fatal("nothing is released")
			}
		}
		killed = append(killed, copyRunning(t, dir))
	}
	for _, dir := range killed {
		ch := client.Open(t, servertest.Start(t, servertest.Options{Dir: dir}).URL())
		ds := ch.Deliveries("later", true)
		seen := map[string]bool{}
		for range n {
			d := client.Next(t, ds)
			if seen[string(d.Body)] {
				t.Fatalf("message %s was delivered twice", d.Body)
			}
			seen[string(d.Body)] = true
		}
		if got := ch.Passive("later").Messages; got != 0 {
			t.Fatalf("%d messages too many", got)
		}
	}
}

// TestDelayedAreCounted checks that the count of delayed messages is correct immediately after
// startup, while they are still being loaded.
func TestDelayedAreCounted(t *testing.T) {
	o := servertest.Options{Dir: t.TempDir(), HTTP: "127.0.0.1:0"}
	s := servertest.Start(t, o)
	ch := client.Open(t, s.URL())
	declareTopology(t, ch, "x-delayed-message", map[string]amqp.Table{"later": {"x-delayed-type": "direct"}})
	messages := make([]amqp.Publishing, 20_000)
	for i := range messages {
		messages[i].Headers = amqp.Table{"x-delay": 3_600_000}
	}
	ch.PublishTo("later", "key", true, messages...)
	if err := s.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := apitest.Guest(servertest.Start(t, o).HTTPAddr()).Call(t, "GET", "exchanges/%2F/later?columns=messages_delayed",
		""); got != `{"messages_delayed":20000}` {
		t.Error(got)
	}
}
