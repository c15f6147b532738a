package server

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/internal/trial"
)

// TestStalledDiskFailsReadiness checks that a node is not ready while an fsync hangs, and is ready
// again afterwards.
func TestStalledDiskFailsReadiness(t *testing.T) {
	t.Parallel()
	var stalled atomic.Bool
	healed, heal := context.WithCancel(t.Context())
	fs := memfs.New()
	fs.SetFault(func(_ int, op, _ string) error {
		if op == "sync" && stalled.Load() {
			<-healed.Done()
		}
		return nil
	})
	s, err := Start(t.Context(), Options{DataDir: t.TempDir(), Trial: trial.Options{FS: fs}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Shutdown(context.Background())
	defer heal()
	ch := client.Open(t, s.URL())
	if _, err = ch.QueueDeclare("q", true, false, false, false, nil); err == nil {
		err = ch.Confirm(false)
	}
	if err != nil {
		t.Fatal(err)
	}
	publishUntil := func(what string, done func() bool) {
		t.Helper()
		for end := time.Now().Add(time.Minute); !done(); <-time.After(100 * time.Millisecond) {
			if err := ch.PublishWithContext(t.Context(), "", "q", false, false,
				amqp.Publishing{DeliveryMode: amqp.Persistent}); err != nil || time.Now().After(end) {
				t.Fatalf("gave up waiting until %s: %v", what, err)
			}
		}
	}
	stalled.Store(true)
	publishUntil("the node is not ready",
		func() bool { return strings.Contains(s.notReadyReason(), "disk of this node is stalled") })
	if s.resources().DiskStall < maxDiskStall {
		t.Error("the management API does not report the stall")
	}
	heal()
	publishUntil("the node is ready", func() bool { return s.notReadyReason() == "" })
}
