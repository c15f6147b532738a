package broker

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/testkit"
)

// autoAdvanceClock advances by step at each call of Now.
type autoAdvanceClock struct {
	*testkit.ManualClock
	step time.Duration
}

func (c autoAdvanceClock) Now() time.Time {
	c.Advance(c.step)
	return c.ManualClock.Now()
}

// progressHandler is a log handler that calls onProgress for each progress line of an import.
type progressHandler struct {
	slog.Handler
	onProgress func(what, section string, done int64)
}

func (l *progressHandler) Enabled(context.Context, slog.Level) bool { return true }

func (l *progressHandler) Handle(_ context.Context, r slog.Record) error {
	if l.onProgress == nil || !strings.HasSuffix(r.Message, "ing definitions") {
		return nil
	}
	var section string
	var done int64
	r.Attrs(func(a slog.Attr) bool {
		switch a.Key {
		case "section":
			section = a.Value.String()
		case "done":
			done = a.Value.Int64()
		}
		return true
	})
	l.onProgress(r.Message, section, done)
	return nil
}

func definedQueues(n int) json.RawMessage {
	queues := make([]string, n)
	for i := range queues {
		queues[i] = fmt.Sprintf(`{"vhost":"/","name":"q%d","durable":true}`, i)
	}
	return json.RawMessage(`{"queues":[` + strings.Join(queues, ",") + `]}`)
}

// A client can log in, declare and publish while an import reads the definitions, and between the
// chunks that it applies. The log reports the progress.
func TestImportDoesNotBlockClients(t *testing.T) {
	var l progressHandler
	n := newNode(t, func(o *Options) {
		l.Handler = o.Logger.Handler()
		o.Logger, o.Clock = slog.New(&l), autoAdvanceClock{testkit.NewManualClock(clockStart), time.Minute}
	})
	clients := map[string]int{}
	l.onProgress = func(what, section string, done int64) {
		if what == "reading definitions" && done%chunkSize > 0 {
			return
		}
		clients[what]++
		if !n.mu.TryLock() {
			t.Fatalf("%s %s, %d: the import holds the broker's lock", what, section, done)
		}
		n.mu.Unlock()
		c := n.client("guest", "/")
		defer c.Close()
		name := fmt.Sprint(what, done)
		n.must(c.declare(QueueDeclare{Queue: name}))
		n.must(publishTo(c.NewPublisher(1, nil), "", name))
	}
	r, err := n.Import(t.Context(), definedQueues(3*chunkSize))
	n.must(err)
	if clients["reading definitions"] != 3 || clients["importing definitions"] != 3 || r.Imported["queues"] != 3*chunkSize {
		t.Errorf("clients served by phase: %v; imported %v", clients, r.Imported)
	}
	if name := fmt.Sprint("q", 3*chunkSize-1); n.vhosts["/"].queues[name] == nil {
		t.Error("missing queue", name)
	}
}

// An import stops when its context is cancelled, so that a shutdown does not wait for it.
func TestImportStopsWhenCancelled(t *testing.T) {
	var l progressHandler
	n := newNode(t, func(o *Options) {
		l.Handler = o.Logger.Handler()
		o.Logger, o.Clock = slog.New(&l), autoAdvanceClock{testkit.NewManualClock(clockStart), time.Minute}
	})
	ctx, cancel := context.WithCancel(t.Context())
	l.onProgress = func(what, _ string, _ int64) {
		if what == "importing definitions" {
			cancel()
		}
	}
	if _, err := n.Import(ctx, definedQueues(2*chunkSize)); err != context.Canceled || len(n.meta.Queues) != chunkSize {
		t.Errorf("%v, %d queues", err, len(n.meta.Queues))
	}
	if _, err := n.Import(ctx, json.RawMessage(`{"vhosts":[{"name":"late"}]}`)); err != context.Canceled || len(n.VHosts.List()) != 1 {
		t.Errorf("%v, virtual hosts %v", err, n.VHosts.List())
	}
}

// countingMeta counts the changes that it stores.
type countingMeta struct {
	Meta
	changes int
}

func (m *countingMeta) Commit(cs []meta.Change) error {
	m.changes += len(cs)
	return m.Meta.Commit(cs)
}

// Importing unchanged definitions writes nothing and reports no change.
func TestUnchangedImportWritesNothing(t *testing.T) {
	var m *countingMeta
	n := newNode(t, func(o *Options) { m = &countingMeta{Meta: o.Meta}; o.Meta = m })
	n.importFile("testdata/definitions.json")
	n.user("u", "shop")
	n.policy("p", "^q", "queues", 1, `{"max-length":7}`)
	whole := json.RawMessage(exported(t, n.Export()))
	m.changes = 0
	n.meta.OnChange = func(old, now any) { t.Errorf("%+v became %+v", old, now) }
	n.importFile("testdata/definitions.json")
	_, err := n.Import(t.Context(), whole)
	n.must(err)
	if m.changes != 0 {
		t.Errorf("%d changes were stored", m.changes)
	}
}

// Definitions above the size limit are refused before they are parsed.
func TestImportTooLarge(t *testing.T) {
	n := newNode(t)
	_, err := n.Import(t.Context(), make(json.RawMessage, MaxDefinitionsBytes+1))
	if kindOf(t, err) != Invalid || err.Error() != "definitions exceed the import limit of 100 MB: split them into several files" {
		t.Error(err)
	}
}

// Imported queues without a type get the default type of their virtual host. An export names the
// type of the queues that differ from it.
func TestImportUsesDefaultQueueType(t *testing.T) {
	n := newNode(t)
	quorum := "quorum"
	_, err := n.VHosts.Put(t.Context(), VHostOptions{Name: "v"})
	n.must(err)
	n.user("u", "v")
	n.must(n.client("u", "v").declare(QueueDeclare{Queue: "old", Durable: true}))
	_, err = n.VHosts.Put(t.Context(), VHostOptions{Name: "v", DefaultQueueType: &quorum})
	n.must(err)
	r, err := n.Import(t.Context(), json.RawMessage(`{"vhosts":[{"name":"w","default_queue_type":"quorum"}],"queues":[{"vhost":"v","name":"old","durable":true},
		{"vhost":"v","name":"new","durable":true,"type":"classic"},{"vhost":"w","name":"new","durable":true},{"vhost":"/","name":"new","durable":true},
		{"vhost":"v","name":"transient","durable":false},{"vhost":"v","name":"said","durable":true,"arguments":{"x-queue-type":"classic"}}]}`))
	n.must(err)
	if len(r.Warnings) > 0 {
		t.Error(r.Warnings)
	}
	whole := json.RawMessage(exported(t, n.Export()))
	other := newNode(t)
	_, err = other.Import(t.Context(), whole)
	n.must(err)
	for _, node := range []*node{n, other} {
		for name, want := range map[string]string{"v/old": "classic", "v/new": "quorum", "w/new": "quorum", "//new": "classic", "v/transient": "classic", "v/said": "classic"} {
			if q, _ := node.Views.Queue(name[:1], name[2:]); q.Type() != want {
				t.Errorf("%s is a %s queue, want %s", name, q.Type(), want)
			}
		}
	}
	if r, err = n.Import(t.Context(), whole); err != nil || len(r.Warnings) > 0 {
		t.Error(err, r.Warnings)
	}
}
