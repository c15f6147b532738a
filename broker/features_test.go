package broker

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

func (n *node) workSettingsOf(name string) *queue.WorkSettings {
	return n.vhosts["/"].queues[name].Settings().Work
}

func inFlightPolicy(pattern string) meta.Policy {
	return meta.Policy{PolicyName: meta.PolicyName{VHost: "/", Name: "limit"}, Pattern: pattern, ApplyTo: "all",
		Definition: json.RawMessage(`{"max-in-flight":3}`)}
}

func TestWorkSettingsOfAnEarlierBuildStayIgnored(t *testing.T) {
	n, old := newNode(t), meta.New()
	stored := map[string]message.Table{
		"valid":   {{Name: "x-max-in-flight", Value: int32(1)}},
		"invalid": {{Name: "x-group-by", Value: true}, {Name: "x-delivery-burst", Value: "many"}},
		"stream":  {{Name: "x-queue-type", Value: "stream"}, {Name: "x-id-by", Value: "type"}},
	}
	n.Close()
	cs, id := old.PutPolicy(new(inFlightPolicy("valid$"))), uint64(1000)
	for name, arguments := range stored {
		id++
		cs = append(cs,
			old.PutQueue(&meta.Queue{ID: id, VHost: "/", Name: name, Durable: true, Arguments: arguments})...)
	}
	n.must(n.store.Commit(cs))
	n.open()
	c := n.client("guest", "/")
	for name, arguments := range stored {
		n.must(c.declare(QueueDeclare{Queue: name, Durable: true, Arguments: arguments}))
		if work := n.workSettingsOf(name); work != nil || n.Features.InUse(feature.WorkSettings) {
			t.Errorf("queue %s has the settings %+v", name, work)
		}
	}

	_, err := n.Policies.Put(t.Context(), inFlightPolicy("valid$"))
	n.must(err)
	n.must(c.declare(QueueDeclare{Queue: "new", Durable: true, Arguments: stored["valid"]}))
	n.restart()
	for name, want := range map[string]queue.WorkSettings{
		"valid": {MaxInFlight: 3}, "invalid": {MaxInFlight: 3}, "new": {MaxInFlight: 1},
	} {
		if work := n.workSettingsOf(name); work == nil || *work != want {
			t.Errorf("queue %s has the settings %+v, want %+v", name, work, want)
		}
	}
}

func TestCompactionOfAnEarlierBuildStaysOff(t *testing.T) {
	t.Run("alone", func(t *testing.T) { testIgnoredCompaction(t, false) })
	t.Run("beside work settings", func(t *testing.T) { testIgnoredCompaction(t, true) })
}

func testIgnoredCompaction(t *testing.T, work bool) {
	n, old := newNode(t), meta.New()
	n.Close()
	args := message.Table{{Name: "x-queue-type", Value: "stream"}, {Name: compactionArgument, Value: true}}
	policy := inFlightPolicy("old")
	policy.Definition = json.RawMessage(`{"max-age":"1D","stream-compaction":true}`)
	policy.Work = work
	n.must(n.store.Commit(append(old.PutPolicy(&policy),
		old.PutQueue(&meta.Queue{ID: 1000, VHost: "/", Name: "old", Durable: true, Arguments: args, Work: work})...)))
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
	policy.Definition = json.RawMessage(`{"group-by":"tenant"}`)
	n.must(n.store.Commit(append(old.PutPolicy(&policy), old.PutQueue(&meta.Queue{ID: 1000, VHost: "/", Name: "q",
		Durable: true, Arguments: message.Table{{Name: "x-group-by", Value: "tenant"}}})...)))
	n.open()
	const q = `{"queues":[{"vhost":"/","name":"%s","durable":true,"arguments":{"x-group-by":"tenant"}}]}`
	const p = `{"policies":[{"vhost":"/","name":"%s","pattern":"%s","definition":{"group-by":"tenant"}}]}`
	for definitions, isStored := range map[string]bool{
		fmt.Sprintf(q, "q"): true, fmt.Sprintf(q, "new"): false,
		fmt.Sprintf(p, "limit", "q"): true, fmt.Sprintf(p, "limit", "other"): false, fmt.Sprintf(p, "new", "q"): false,
	} {
		_, err := n.Import(t.Context(), json.RawMessage(definitions))
		if isStored && err != nil || !isStored && (err == nil || !strings.Contains(err.Error(), "expected header:NAME")) {
			t.Errorf("%s: got %v", definitions, err)
		}
	}
	if n.workSettingsOf("q") != nil || n.Features.InUse(feature.WorkSettings) {
		t.Error("the import has enabled a work setting")
	}
}

func TestDedupPolicyOfAnEarlierBuildStaysIgnored(t *testing.T) {
	for _, ttl := range []string{`1000`, `"1h"`, `"invalid"`} {
		n, policy := newNode(t), inFlightPolicy("q")
		n.Close()
		const format = `{"cache-ttl":%s,"deduplication-header":"id","max-in-flight":1,"message-deduplication":true}`
		policy.Definition, policy.Work = fmt.Appendf(nil, format, ttl), true
		n.must(n.store.Commit(meta.New().PutPolicy(&policy)))
		n.open()
		n.must(n.client("guest", "/").declare(QueueDeclare{Queue: "q", Durable: true}))
		_, err := n.Import(t.Context(), fmt.Appendf(nil,
			`{"policies":[{"vhost":"/","name":"limit","pattern":"q","definition":%s}]}`, policy.Definition))
		n.must(err)
		dedup := func() queue.Deduplication { return n.vhosts["/"].queues["q"].Settings().Dedup }
		if n.restart(); dedup() != (queue.Deduplication{Enabled: true}) || n.Features.InUse(feature.DedupPolicies) {
			t.Errorf("cache-ttl %s: the upgrade has changed the settings to %+v", ttl, dedup())
		}
		policy.Definition = fmt.Appendf(nil, format, "1000")
		_, err = n.Policies.Put(t.Context(), policy)
		n.must(err)
		if n.restart(); dedup().Header != "id" || dedup().TTL.Seconds() != 1 {
			t.Errorf("cache-ttl %s: setting the policy again gives %+v", ttl, dedup())
		}
	}
}

func TestHistogramsAndDedupPoliciesNeedUpgradedNodes(t *testing.T) {
	for key, value := range map[string]any{"cache-ttl": int64(1), "deduplication-header": "id", "time-histograms": true} {
		cluster, policy := &versionedCluster{protocol: 6}, inFlightPolicy("q")
		m := newMember(t, true, func(o *Options) { o.Cluster = cluster })
		err := m.client("guest", "/").declare(QueueDeclare{Queue: "q", Arguments: evidence("x-"+key, value)})
		if isReleased := key != "time-histograms"; isReleased != (err == nil) {
			t.Errorf("argument x-%s: got %v", key, err)
		}
		policy.Definition = mustJSON(map[string]any{key: value})
		if _, err := m.Policies.Put(t.Context(), policy); !strings.Contains(fmt.Sprint(err), key+"' needs all") {
			t.Errorf("policy key %s: got %v", key, err)
		}
		cluster.protocol = 7
		_, err = m.Policies.Put(t.Context(), policy)
		if m.must(err); m.Features.Admit("old@host", 6) == nil {
			t.Errorf("the cluster admits a node that ignores %s", key)
		}
	}
}

// mixedCluster is a Cluster with members that do not support work settings.
type mixedCluster struct {
	allLocalCluster
	outdated []string
}

func (c *mixedCluster) OutdatedNodes(int) []string { return c.outdated }

func TestWorkSettingsNeedUpgradedNodes(t *testing.T) {
	cluster := &mixedCluster{outdated: []string{"old@host"}}
	m := newMember(t, true, func(o *Options) { o.Cluster = cluster })
	const text = "max-in-flight' needs all cluster nodes to run a version that supports it; upgrade and start old@host"
	err := m.client("guest", "/").declare(QueueDeclare{Queue: "q", Arguments: message.Table{{Name: "x-max-in-flight", Value: int32(1)}}})
	expectAMQPError(t, err, message.PreconditionFailed, "cannot declare queue 'q' in vhost '/': 'x-"+text)
	_, policyErr := m.Policies.Put(t.Context(), inFlightPolicy("q"))
	_, importErr := m.Import(t.Context(), json.RawMessage(`{"vhosts":[{"name":"new"}],
		"queues":[{"vhost":"new","name":"q","arguments":{"x-max-in-flight":1}}]}`))
	for _, err := range []error{policyErr, importErr} {
		if e, ok := errors.AsType[*Error](err); !ok || e.Kind != Invalid || !strings.Contains(e.Text, text) {
			t.Errorf("got %v, want an invalid request with %q", err, text)
		}
	}
	if m.Features.InUse(feature.WorkSettings) || m.vhosts["new"] != nil {
		t.Error("a refused request has changed the definitions")
	}

	cluster.outdated = nil
	_, err = m.Policies.Put(t.Context(), inFlightPolicy("q"))
	m.must(err)
	m.must(m.Policies.Delete(t.Context(), inFlightPolicy("q").PolicyName))
	if !m.Features.InUse(feature.WorkSettings) {
		t.Error("the cluster admits older nodes again, although messages may still depend on the removed setting")
	}
	cluster.outdated = []string{"joining@host"} // it has not connected yet, and is refused if it is too old
	_, err = m.Policies.Put(t.Context(), inFlightPolicy("q"))
	m.must(err)
}

func TestImportOfAStoredPolicyRecordsNoFeature(t *testing.T) {
	m := newMember(t, true, func(o *Options) { o.Cluster = &mixedCluster{outdated: []string{"old@host"}} })
	policy := inFlightPolicy("q")
	policy.Definition = mustJSON(map[string]any{queue.CompactionDirtyPercentKey: 10})
	m.must(m.updates.administer(t.Context(),
		func() ([]meta.Change, error) { return m.Policies.putPolicy(&policy), nil }))
	_, err := m.Import(t.Context(), fmt.Appendf(nil,
		`{"policies":[{"vhost":"/","name":"limit","pattern":"q","definition":%s}]}`, policy.Definition))
	if m.must(err); m.Features.InUse(feature.Compaction) {
		t.Error("the import has recorded a feature that a member does not support")
	}
}

// An older leader would ignore the setting, and drop the dead letters.
func TestAtLeastOnceNeedsUpgradedNodes(t *testing.T) {
	cluster := &mixedCluster{}
	m := newMember(t, true, func(o *Options) { o.Cluster = cluster })
	policy := inFlightPolicy("q")
	policy.Definition = json.RawMessage(`{"dead-letter-at-least-once":true}`)
	for _, cluster.outdated = range [][]string{{"old@host"}, nil} {
		_, policyErr := m.Policies.Put(t.Context(), policy)
		err := m.client("guest", "/").declare(QueueDeclare{Queue: "q",
			Arguments: evidence("x-dead-letter-at-least-once", true)})
		if refused := cluster.outdated != nil; (err != nil) != refused || (policyErr != nil) != refused {
			t.Errorf("with the outdated nodes %v: got %v and %v", cluster.outdated, err, policyErr)
		}
	}
}

// versionedCluster is a Cluster with one other member, which speaks the given protocol version.
type versionedCluster struct {
	allLocalCluster
	protocol int
}

func (c *versionedCluster) OutdatedNodes(protocol int) []string {
	if c.protocol < protocol {
		return []string{"old@host"}
	}
	return nil
}

func TestNativeMessagesNeedUpgradedNodes(t *testing.T) {
	const policy = `{"group-by":"group-id"}`
	for name, use := range map[string]func(*node) error{
		"AMQP 1.0": func(n *node) error { return n.Features.Require(t.Context(), feature.NativeMessages) },
		"'x-id-by: group-id'": func(n *node) error {
			return n.client("guest", "/").declare(QueueDeclare{Queue: "q",
				Arguments: message.Table{{Name: "x-id-by", Value: "group-id"}}})
		},
		"'group-by: group-id'": func(n *node) error {
			_, err := n.Policies.Put(t.Context(), meta.Policy{PolicyName: meta.PolicyName{VHost: "/", Name: "p"},
				Pattern: "q", ApplyTo: "queues", Definition: json.RawMessage(policy)})
			return err
		},
		"group-by: group-id'": func(n *node) error {
			_, err := n.Import(t.Context(),
				json.RawMessage(`{"policies":[{"vhost":"/","name":"p","pattern":"q","definition":`+policy+`}]}`))
			return err
		},
		"'x-group-by: group-id'": func(n *node) error {
			_, err := n.Import(t.Context(),
				json.RawMessage(`{"queues":[{"vhost":"/","name":"q","arguments":{"x-group-by":"group-id"}}]}`))
			return err
		},
	} {
		cluster := &versionedCluster{protocol: 4}
		m := newMember(t, true, func(o *Options) { o.Cluster = cluster })
		want := name + " needs all cluster nodes to run a version that supports it; upgrade and start old@host"
		if err := use(m.node); err == nil || !strings.Contains(err.Error(), want) ||
			m.Features.InUse(feature.NativeMessages) {
			t.Errorf("got %v, want %q and no record of a use", err, want)
		}
		cluster.protocol = 5
		if err := use(m.node); err != nil ||
			!m.Features.InUse(feature.NativeMessages) {
			t.Errorf("%s after the upgrade: got %v, want success and a record of the use", name, err)
		}
		cluster.protocol = 0 // a joining node has not connected yet, and is refused if it is too old
		m.must(m.Features.Require(t.Context(), feature.NativeMessages))
	}
}

// A standalone node must remember the use too, because other nodes can join it later.
func TestUseOfNativeMessagesIsStoredAndHidden(t *testing.T) {
	n := newNode(t)
	visible := len(n.Parameters.ListGlobal())
	n.must(n.Features.Require(t.Context(), feature.NativeMessages))
	if n.restart(); !n.Features.InUse(feature.NativeMessages) || len(n.Parameters.ListGlobal()) != visible {
		t.Errorf("used: %v, global parameters: %v", n.Features.InUse(feature.NativeMessages), n.Parameters.ListGlobal())
	}
}

// A standalone node must remember the use too, because other nodes can join it later.
func TestUseOfMQTTIsStoredAndHidden(t *testing.T) {
	n := newNode(t)
	visible := len(n.Parameters.ListGlobal())
	n.must(n.Features.Require(t.Context(), feature.MQTT))
	if n.restart(); !n.Features.InUse(feature.MQTT) || len(n.Parameters.ListGlobal()) != visible {
		t.Errorf("used: %v, global parameters: %v", n.Features.InUse(feature.MQTT), n.Parameters.ListGlobal())
	}
}

func TestInvalidGatedArgumentOfAnEarlierBuildIsIgnored(t *testing.T) {
	for _, s := range gatedSettings {
		n, args := newNode(t), message.Table{{Name: "x-" + s.key, Value: message.Array{}}}
		n.Close()
		n.must(n.store.Commit(meta.New().PutQueue(
			&meta.Queue{ID: 1000, VHost: "/", Name: "old", Durable: true, Arguments: args})))
		n.open()
		for name, isStored := range map[string]bool{"old": true, "new": false} {
			_, err := n.Import(t.Context(), fmt.Appendf(nil,
				`{"queues":[{"vhost":"/","name":%q,"durable":true,"arguments":{"x-%s":[]}}]}`, name, s.key))
			if (err == nil) != isStored {
				t.Errorf("%s: import of the %s queue: %v", s.key, name, err)
			}
		}
		if n.client("guest", "/").declare(QueueDeclare{Queue: "new", Arguments: args}) == nil {
			t.Errorf("%s: a new queue has an invalid value", s.key)
		}
	}
}

// The test borrows a key that every queue type and operator policies have.
func TestOneRowGatesASettingEverywhere(t *testing.T) {
	defer func(rows []featureUse) { gatedSettings = rows }(gatedSettings)
	gatedSettings = []featureUse{{"max-length-bytes", feature.MQTT}}
	args, policy := message.Table{{Name: "x-max-length-bytes", Value: int64(1)}}, inFlightPolicy("q")
	policy.Definition = json.RawMessage(`{"max-length-bytes":1}`)
	m := newMember(t, true, func(o *Options) {
		o.Cluster = &mixedCluster{outdated: []string{"old@host"}}
		o.VHosts.Policies = []VHostPolicy{{Name: "p", Pattern: "new", Queues: "q", ApplyTo: "queues",
			Definition: policy.Definition}}
	})
	c := m.client("guest", "/")
	_, policyErr := m.Policies.Put(t.Context(), policy)
	_, importErr := m.Import(t.Context(),
		json.RawMessage(`{"queues":[{"vhost":"/","name":"q","arguments":{"x-max-length-bytes":1}}]}`))
	for way, err := range map[string]error{
		"policy": policyErr, "import": importErr, "declare": c.declare(QueueDeclare{Queue: "q", Arguments: args}),
		"super stream": c.CreateSuperStream("s", []string{"s-0"}, []string{"0"}, args),
	} {
		if err == nil || !strings.Contains(err.Error(), "upgrade and start old@host") {
			t.Errorf("%s: got %v", way, err)
		}
	}
	if m.vhost("new"); len(m.Policies.List(true)) > 0 || m.Features.InUse(feature.MQTT) {
		t.Error("a default operator policy has bypassed the check")
	}
}

func TestImportChecksADisabledGatedArgument(t *testing.T) {
	_, err := newNode(t).Import(t.Context(), json.RawMessage(`{"queues":[{"vhost":"/","name":"s","durable":true,
		"arguments":{"x-queue-type":"stream","x-dead-letter-at-least-once":false}}]}`))
	if err == nil || !strings.Contains(err.Error(), "invalid arg") {
		t.Errorf("got %v, want the error of a declare", err)
	}
}
