package server

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/internal/trial"
)

// TestFullDiskBlocksPublishersButNotConsumers checks that a full disk blocks the publisher with
// connection.blocked while a consumer on the same connection drains the queue. The blocked message
// arrives once space is free.
func TestFullDiskBlocksPublishersButNotConsumers(t *testing.T) {
	var full atomic.Bool
	fs := memfs.New()
	fs.SetFault(func(_ int, op, _ string) error {
		if full.Load() && op == "allocate" {
			return syscall.ENOSPC
		}
		return nil
	})
	s, err := Start(t.Context(), Options{DataDir: t.TempDir(), Trial: trial.Options{FS: fs}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Shutdown(context.Background())
	conn, err := amqp.Dial(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	blocked := conn.NotifyBlocked(make(chan amqp.Blocking, 2))
	pub, sub := client.OpenOn(t, conn), client.OpenOn(t, conn)
	pub.Declare("q", true, nil)
	publish := func(n int) {
		t.Helper()
		m := amqp.Publishing{DeliveryMode: amqp.Persistent, MessageId: strconv.Itoa(n), Body: make([]byte, 4<<10)}
		pub.Send("", "q", m)
		// If the publish is blocked, connection.blocked precedes this reply.
		sub.Prefetch(0)
	}
	publish(0)
	full.Store(true)
	n := 1
	for ; len(blocked) == 0; n++ {
		publish(n)
	}
	if b := <-blocked; !b.Active || b.Reason != "low on disk" {
		t.Fatalf("blocked %+v", b)
	}
	deliveries := sub.Deliveries("q", false)
	for i := range n {
		if i == n-1 { // only the blocked message is left, and another program frees disk space
			full.Store(false)
		}
		d := <-deliveries
		if d.MessageId != strconv.Itoa(i) {
			t.Fatalf("got message %s, want %d", d.MessageId, i)
		}
		if err := d.Ack(false); err != nil {
			t.Fatal(err)
		}
	}
	if b := <-blocked; b.Active {
		t.Fatalf("blocked %+v", b)
	}
}

// smallDisk is a file system that reports only 8 MiB of free space.
type smallDisk struct{ *memfs.FS }

func (smallDisk) Free() (int64, error) { return 8 << 20, nil }

// TestPublishLargerThanDiskIsRejected checks that a message that can never fit is rejected without
// raising an alarm.
func TestPublishLargerThanDiskIsRejected(t *testing.T) {
	s, err := Start(t.Context(), Options{DataDir: t.TempDir(),
		Trial: trial.Options{FS: smallDisk{memfs.New()}}, HTTP: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Shutdown(context.Background())
	conn, err := amqp.Dial(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	m := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: make([]byte, 5<<20)}
	for _, transaction := range []bool{false, true} {
		ch := client.OpenOn(t, conn)
		closed := ch.NotifyClose(make(chan *amqp.Error, 1))
		if transaction {
			if err := ch.Tx(); err != nil {
				t.Fatal(err)
			}
		}
		ch.Send("", "q", m)
		if transaction && ch.TxCommit() == nil {
			t.Error("committed")
		}
		if e := <-closed; e.Code != amqp.ContentTooLarge ||
			!strings.Contains(e.Reason, "not enough disk space for a publish of ") {
			t.Errorf("in a transaction: %v: closed with %v", transaction, e)
		}
	}
	if err := publishByHTTP(s, len(m.Body)); err == nil ||
		!strings.Contains(err.Error(), "311 CONTENT_TOO_LARGE - not enough disk space for a publish of 5242880 bytes") {
		t.Errorf("by HTTP: %v", err)
	}
	if a := s.broker.Alarms.Raised(); len(a) > 0 {
		t.Errorf("alarms: %v", a)
	}
}

// publishByHTTP publishes a persistent message of the given size to queue q.
func publishByHTTP(s *Server, size int) error {
	m := fmt.Sprintf(`{"properties":{"delivery_mode":2},"routing_key":"q","payload":"%s","payload_encoding":"string"}`, strings.Repeat("x", size))
	response, err := apitest.Guest(s.HTTPAddr()).Try("POST", "exchanges/%2F/amq.default/publish", m)
	if err == nil && response != `{"routed":true}` {
		err = errors.New(response)
	}
	return err
}

// TestLargePublishWaitsForDiskSpace checks that a transaction and an HTTP publish wait while the
// disk has no space for them.
func TestLargePublishWaitsForDiskSpace(t *testing.T) {
	var full atomic.Bool
	fs := memfs.New()
	fs.SetFault(func(_ int, op, _ string) error {
		if full.Load() && op == "allocate" {
			return syscall.ENOSPC
		}
		return nil
	})
	s, err := Start(t.Context(), Options{DataDir: t.TempDir(), Trial: trial.Options{FS: fs}, HTTP: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Shutdown(context.Background())
	ch := client.Open(t, s.URL())
	defer ch.Close()
	ch.Declare("q", true, nil)
	body := make([]byte, 700<<10) // a transaction needs space for the sum of its messages
	for name, publish := range map[string]func() error{
		"tx.commit": func() error {
			tx := client.OpenOn(t, ch.Connection)
			for range 5 {
				m := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: body}
				if err := errors.Join(tx.Tx(),
					tx.PublishWithContext(t.Context(), "", "q", false, false, m)); err != nil {
					return err
				}
			}
			return tx.TxCommit()
		},
		"HTTP": func() error { return publishByHTTP(s, 3<<20) },
	} {
		full.Store(true)
		done := make(chan error, 1)
		go func() { done <- publish() }()
		for !s.log.Full() {
			select {
			case err := <-done:
				t.Fatalf("%s did not wait: %v", name, err)
			case <-time.After(time.Millisecond):
			}
		}
		select {
		case err := <-done:
			t.Fatalf("%s did not wait: %v", name, err)
		case <-time.After(10 * time.Millisecond):
		}
		full.Store(false)
		if err := <-done; err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
	if q, err := ch.QueueDeclarePassive("q", true, false, false, false, nil); err != nil || q.Messages != 6 {
		t.Errorf("%d messages, %v", q.Messages, err)
	}
}

// TestTransientBodyLimitSpansQueues checks that Watermarks.Bodies limits the total over all queues,
// even if each queue holds little.
func TestTransientBodyLimitSpansQueues(t *testing.T) {
	const limit = 1 << 20
	s, err := Start(t.Context(), Options{DataDir: t.TempDir(), Watermarks: Watermarks{Bodies: limit}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Shutdown(context.Background())
	ch := client.Open(t, s.URL())
	defer ch.Close()
	body := make([]byte, 100<<10)
	for i := range 40 {
		name := strconv.Itoa(i)
		ch.Declare(name, true, nil)
		ch.Send("", name, amqp.Publishing{Body: body})
	}
	inMemory := int64(0)
	for i := range 40 {
		ch.Passive(strconv.Itoa(i))
		q, ok := s.broker.Views.Queue("/", strconv.Itoa(i))
		if !ok || q.Ready != 1 {
			t.Fatalf("queue %d: %d ready", i, q.Ready)
		}
		inMemory += q.ArenaBytes
	}
	if inMemory < limit || inMemory > limit+2*int64(len(body)) {
		t.Errorf("%d bytes in memory, want about %d", inMemory, limit)
	}
	m, ok, err := ch.Get("39", true)
	if err != nil || !ok || len(m.Body) != len(body) {
		t.Errorf("the last message: %v, %d bytes, %v", ok, len(m.Body), err)
	}
}
