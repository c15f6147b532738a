package broker

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

func (n *node) workSettingsOf(name string) *queue.WorkSettings {
	return n.vhosts["/"].queues[name].Settings().Work
}

func inFlightPolicy(pattern string) meta.Policy {
	return meta.Policy{PolicyName: meta.PolicyName{VHost: "/", Name: "limit"}, Pattern: pattern, ApplyTo: "all",
		Definition: json.RawMessage(`{"max-in-flight":3}`)}
}

func TestStoredWorkSettingsTakeEffect(t *testing.T) {
	var log bytes.Buffer
	n, old := newNode(t, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) }), meta.New()
	stored := map[string]message.Table{
		"valid":   {{Name: "x-max-in-flight", Value: int32(1)}, {Name: "x-history-stream", Value: "stream"}},
		"invalid": {{Name: "x-group-by", Value: true}, {Name: "x-delivery-burst", Value: "many"}},
		"stream":  {{Name: "x-queue-type", Value: "stream"}, {Name: "x-id-by", Value: "type"}},
	}
	n.Close()
	policy := inFlightPolicy("valid$")
	policy.Unflagged = meta.WorkFlag
	cs, id := old.PutPolicy(&policy), uint64(1000)
	for name, arguments := range stored {
		id++
		cs = append(cs, old.PutQueue(&meta.Queue{ID: id, VHost: "/", Name: name, Durable: true, Arguments: arguments,
			Unflagged: meta.WorkFlag})...)
	}
	n.must(n.store.Commit(cs))
	n.open()
	for range 2 {
		for name, arguments := range stored {
			n.must(n.client("guest", "/").declare(QueueDeclare{Queue: name, Durable: true, Arguments: arguments}))
		}
		for name, want := range map[string]queue.WorkSettings{"valid": {MaxInFlight: 1}, "invalid": {MaxInFlight: 3}} {
			if work := n.workSettingsOf(name); work == nil || *work != want {
				t.Errorf("queue %s has the settings %+v, want %+v", name, work, want)
			}
		}
		n.restart()
	}
	if got := strings.Count(log.String(), `msg="upgraded a`); got != 4 {
		t.Errorf("three starts have logged %d definitions, want 4:\n%s", got, log.String())
	}
}

// A node of the previous release must find its definitions as it has stored them, and can store them again.
func TestMigratedDefinitionsAreStoredWithTheClusterVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMember(t, true, func(o *Options) { o.Clock = testkit.SystemClock{} })
		args := message.Table{{Name: "x-queue-type", Value: "stream"}, {Name: "x-stream-compaction", Value: true}}
		old := meta.New().PutQueue(&meta.Queue{ID: 9000, VHost: "/", Name: "s", Durable: true, Arguments: args,
			Unflagged: meta.CompactionFlag})
		n := len(m.metaLog.since(0))
		isStored := func() bool {
			time.Sleep(3 * upgradeRetryInterval)
			return slices.ContainsFunc(m.metaLog.since(n), func(c meta.Change) bool {
				return bytes.Equal(c.Key, old[0].Key) && !bytes.Equal(c.Value, old[0].Value)
			})
		}
		for range 2 {
			m.must(errors.Join(m.metaLog.appendExternal(old), m.ApplyChanges(old), m.InitCluster(t.Context(), nil)))
			if m.vhosts["/"].queues["s"].Settings().Compaction != nil || isStored() {
				t.Fatal("the stream is compacted, or its definition is stored in a mixed cluster")
			}
		}
		if m.must(m.Version.Raise(t.Context())); !isStored() {
			t.Error("the definition is not stored")
		}
	})
}

func TestCompactionOfAnEarlierBuildStaysOff(t *testing.T) {
	t.Run("alone", func(t *testing.T) { testIgnoredCompaction(t, false) })
	t.Run("beside work settings", func(t *testing.T) { testIgnoredCompaction(t, true) })
}

func testIgnoredCompaction(t *testing.T, work bool) {
	n, old := newNode(t), meta.New()
	n.Close()
	args := message.Table{{Name: "x-queue-type", Value: "stream"}, {Name: "x-stream-compaction", Value: true}}
	policy := inFlightPolicy("old")
	policy.Definition = json.RawMessage(`{"max-age":"1D","stream-compaction":true}`)
	if policy.Unflagged = meta.CompactionFlag; work { // that key has its flag
		policy.Definition = json.RawMessage(`{"max-age":"1D","stream-compaction":true,"max-in-flight":1}`)
	}
	n.must(n.store.Commit(append(old.PutPolicy(&policy),
		old.PutQueue(&meta.Queue{ID: 1000, VHost: "/", Name: "old", Durable: true, Arguments: args,
			Unflagged: meta.CompactionFlag})...)))
	n.open()
	n.must(n.client("guest", "/").declare(QueueDeclare{Queue: "new", Durable: true, Arguments: args}))
	_, err := n.Import(t.Context(), fmt.Appendf(nil,
		`{"policies":[{"vhost":"/","name":"limit","pattern":"old","definition":%s}]}`, policy.Definition))
	n.must(err)
	compacts := func(name string) bool { return n.vhosts["/"].queues[name].Settings().Compaction != nil }
	if n.restart(); compacts("old") {
		t.Error("the upgrade has started compaction")
	}
	n.must(n.client("guest", "/").ConfigureTopic("old", settingKey("segment.ms", "1"), false))
	if n.restart(); compacts("old") || !compacts("new") {
		t.Errorf("compaction is %t for the old stream, and %t for the new one", compacts("old"), compacts("new"))
	}
	policy.Definition, policy.Unflagged = json.RawMessage(`{"stream-compaction":true}`), 0
	_, err = n.Policies.Put(t.Context(), policy)
	n.must(err)
	if n.restart(); !compacts("old") {
		t.Error("setting the policy again has no effect")
	}
}

// A node that imports its definitions at startup must still start after the upgrade.
func TestInvalidWorkSettingsOfAnEarlierBuildCanBeImportedAgain(t *testing.T) {
	n, old := newNode(t), meta.New()
	n.Close()
	policy := inFlightPolicy("q")
	policy.Definition, policy.Unflagged = json.RawMessage(`{"group-by":"tenant"}`), meta.WorkFlag
	n.must(n.store.Commit(append(old.PutPolicy(&policy), old.PutQueue(&meta.Queue{ID: 1000, VHost: "/", Name: "q",
		Durable: true, Unflagged: meta.WorkFlag, Arguments: message.Table{{Name: "x-group-by", Value: "tenant"}}})...)))
	n.open()
	const q = `{"queues":[{"vhost":"/","name":"%s","durable":true,"arguments":{"x-group-by":"tenant"}}]}`
	const p = `{"policies":[{"vhost":"/","name":"%s","pattern":"%s","definition":{"group-by":"tenant"}}]}`
	for definitions, isStored := range map[string]bool{
		fmt.Sprintf(q, "q"): true, fmt.Sprintf(q, "new"): false,
		fmt.Sprintf(p, "limit", "q"): true, fmt.Sprintf(p, "new", "q"): false,
	} {
		_, err := n.Import(t.Context(), json.RawMessage(definitions))
		if isStored && err != nil || !isStored && (err == nil || !strings.Contains(err.Error(), "expected header:NAME")) {
			t.Errorf("%s: got %v", definitions, err)
		}
	}
	if n.workSettingsOf("q") != nil {
		t.Error("the import has enabled a work setting")
	}
}

func TestDedupPolicyOfAnEarlierBuildStaysIgnored(t *testing.T) {
	for _, ttl := range []string{`1000`, `"1h"`, `"invalid"`} {
		n, policy := newNode(t), inFlightPolicy("q")
		n.Close()
		const format = `{"cache-ttl":%s,"deduplication-header":"id","max-in-flight":1,"message-deduplication":true}`
		policy.Definition, policy.Unflagged = fmt.Appendf(nil, format, ttl), meta.DedupFlag
		n.must(n.store.Commit(meta.New().PutPolicy(&policy)))
		n.open()
		n.must(n.client("guest", "/").declare(QueueDeclare{Queue: "q", Durable: true}))
		_, err := n.Import(t.Context(), fmt.Appendf(nil,
			`{"policies":[{"vhost":"/","name":"limit","pattern":"q","definition":%s}]}`, policy.Definition))
		n.must(err)
		dedup := func() queue.Deduplication { return n.vhosts["/"].queues["q"].Settings().Dedup }
		if n.restart(); dedup() != (queue.Deduplication{Enabled: true}) {
			t.Errorf("cache-ttl %s: the upgrade has changed the settings to %+v", ttl, dedup())
		}
		policy.Definition, policy.Unflagged = fmt.Appendf(nil, format, "1000"), 0
		_, err = n.Policies.Put(t.Context(), policy)
		n.must(err)
		if n.restart(); dedup().Header != "id" || dedup().TTL.Seconds() != 1 {
			t.Errorf("cache-ttl %s: setting the policy again gives %+v", ttl, dedup())
		}
	}
}

func TestInvalidGatedArgumentOfAnEarlierBuildIsIgnored(t *testing.T) {
	for _, key := range []string{queue.KeepDeadLettersKey, queue.TimeHistogramsKey, queue.CompactionKey,
		queue.TombstoneRetentionKey, queue.PlacementTagKey} {
		n, args := newNode(t), message.Table{{Name: "x-" + key, Value: message.Array{}}}
		n.Close()
		n.must(n.store.Commit(meta.New().PutQueue(
			&meta.Queue{ID: 1000, VHost: "/", Name: "old", Durable: true, Arguments: args})))
		n.open()
		for name, isStored := range map[string]bool{"old": true, "new": false} {
			_, err := n.Import(t.Context(), fmt.Appendf(nil,
				`{"queues":[{"vhost":"/","name":%q,"durable":true,"arguments":{"x-%s":[]}}]}`, name, key))
			if (err == nil) != isStored {
				t.Errorf("%s: import of the %s queue: %v", key, name, err)
			}
		}
		if n.client("guest", "/").declare(QueueDeclare{Queue: "new", Arguments: args}) == nil {
			t.Errorf("%s: a new queue has an invalid value", key)
		}
	}
}

func TestImportChecksADisabledGatedArgument(t *testing.T) {
	_, err := newNode(t).Import(t.Context(), json.RawMessage(`{"queues":[{"vhost":"/","name":"s","durable":true,
		"arguments":{"x-queue-type":"stream","x-dead-letter-at-least-once":false}}]}`))
	if err == nil || !strings.Contains(err.Error(), "invalid arg") {
		t.Errorf("got %v, want the error of a declare", err)
	}
}
