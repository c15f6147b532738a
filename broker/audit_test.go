package broker

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

// auditRecorder is a slog.Handler that keeps the lines that name an acting user.
type auditRecorder struct {
	slog.Handler
	mu    sync.Mutex // guards lines
	lines []string
}

func (a *auditRecorder) install(o *Options) { o.Logger = slog.New(a) }

func (a *auditRecorder) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelInfo }

func (a *auditRecorder) Handle(_ context.Context, r slog.Record) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	r.Attrs(func(attr slog.Attr) bool {
		if attr.Key == "by" {
			a.lines = append(a.lines, r.Message+" "+attr.String())
		}
		return true
	})
	return nil
}

// take returns the lines since the previous call.
func (a *auditRecorder) take() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	text := strings.Join(a.lines, "\n")
	a.lines = nil
	return text
}

func errorOf[T any](_ T, err error) error { return err }

// TestAuditLog checks the lines of every kind of change, on a standalone node and in a cluster.
func TestAuditLog(t *testing.T) {
	for name, open := range map[string]func(*testing.T, *auditRecorder) *node{
		"standalone": func(t *testing.T, a *auditRecorder) *node { return newNode(t, a.install) },
		"cluster":    func(t *testing.T, a *auditRecorder) *node { return newMember(t, true, a.install).node },
	} {
		t.Run(name, func(t *testing.T) {
			a := &auditRecorder{}
			n := open(t, a)
			if got := a.take(); strings.Count(got, "Created user 'guest' by=rmq-internal") != 1 {
				t.Errorf("the first boot logged:\n%s", got)
			}
			ctx := WithActor(t.Context(), "ann")
			expect := func(err error, lines ...string) {
				t.Helper()
				n.must(err)
				for i := range lines {
					lines[i] += " by=ann"
				}
				if got, want := a.take(), strings.Join(lines, "\n"); got != want {
					t.Errorf("got:\n%s\nwant:\n%s", got, want)
				}
			}
			checkAccountAudit(ctx, n, expect)
			checkSettingsAudit(ctx, n, expect)
		})
	}
}

func checkAccountAudit(ctx context.Context, n *node, expect func(error, ...string)) {
	expect(errorOf(n.Users.Put(ctx, UserOptions{Name: "bob", Password: new("one"), Tags: []string{"a", "b"}})),
		"Created user 'bob'", "Successfully set user tags for user 'bob' to [a,b]")
	expect(errorOf(n.Users.Put(ctx, UserOptions{Name: "bob", Password: new("two"), Tags: []string{"a", "b"}})),
		"Successfully changed password for user 'bob'")
	expect(errorOf(n.Users.Put(ctx, UserOptions{Name: "bob"})),
		"Clearing password for user 'bob'", "Successfully set user tags for user 'bob' to []")
	expect(n.Users.SetLimit(ctx, "bob", "max-channels", []byte("5")),
		"Successfully set limit 'max-channels' for user 'bob' to 5")
	expect(n.Users.ClearLimit(ctx, "bob", ""), "Successfully cleared limit 'max-channels' for user 'bob'")
	permission := meta.Permission{User: "bob", VHost: "/", Configure: `^a\.`, Write: "b", Read: "c"}
	expect(errorOf(n.Users.PutPermission(ctx, permission)),
		`Successfully set permissions for user 'bob' in virtual host '/' to '^a\.', 'b', 'c'`)
	expect(errorOf(n.Users.PutPermission(ctx, permission)))
	expect(n.Users.DeletePermission(ctx, "/", "bob"), "Successfully cleared permissions for user 'bob' in virtual host '/'")
	topic := meta.TopicPermission{User: "bob", VHost: "/", Exchange: "x", Write: "w", Read: "r"}
	expect(errorOf(n.Users.PutTopicPermission(ctx, topic)),
		"Successfully set topic permissions on exchange 'x' for user 'bob' in virtual host '/' to 'w', 'r'")
	expect(n.Users.DeleteTopicPermissions(ctx, "/", "bob", nil),
		"Successfully cleared topic permissions on exchange 'x' for user 'bob' in virtual host '/'")
	definitions := json.RawMessage(`{"users":[{"name":"eve","password_hash":"c2VjcmV0","tags":[]}],
		"queues":[{"name":"q","vhost":"/","durable":true}]}`)
	expect(errorOf(n.PlanImport(ctx, "", definitions)))
	expect(errorOf(n.Import(ctx, definitions)), "Created user 'eve'")
	expect(errorOf(n.Import(ctx, definitions)))
	expect(n.Users.DeleteAll(ctx, []string{"bob", "eve"}), "Deleted user 'bob'", "Deleted user 'eve'")
	expect(errorOf(n.Users.Put(ctx, UserOptions{Name: "x' by=root\nDeleted\u2028\"\xff", Password: new("")})),
		`Created user 'x\x27 by=root\x0aDeleted\xe2\x80\xa8\x22\xff'`)
}

func checkSettingsAudit(ctx context.Context, n *node, expect func(error, ...string)) {
	expect(errorOf(n.VHosts.Put(ctx, VHostOptions{Name: "v"})), "Adding vhost 'v' without a description")
	expect(errorOf(n.VHosts.Put(ctx, VHostOptions{Name: "w", Description: new("d"), Tags: []string{"t"}})),
		"Adding vhost 'w' (description: 'd', tags: [t])")
	expect(errorOf(n.VHosts.Put(ctx, VHostOptions{Name: "v", Description: new("d"), Tags: []string{"t"},
		DefaultQueueType: new("quorum"), Tracing: new(true), Protected: new(true), Delayed: new(true)})),
		"Successfully set the description of virtual host 'v' to 'd'", "Successfully set tags for virtual host 'v' to [t]",
		"Successfully set the default queue type of virtual host 'v' to 'quorum'", "Enabling tracing for vhost 'v'",
		"Enabling deletion protection for vhost 'v'", "Enabling delayed messages for vhost 'v'")
	expect(n.VHosts.Protect(ctx, "v", false), "Disabling deletion protection for vhost 'v'")
	expect(n.VHosts.SetLimit(ctx, "v", "max-queues", []byte("7")),
		"Successfully set limit 'max-queues' for virtual host 'v' to 7")
	for kind, operator := range map[string]bool{"policy": false, "operator policy": true} {
		name := meta.PolicyName{Operator: operator, VHost: "v", Name: "p"}
		expect(errorOf(n.Policies.Put(ctx, meta.Policy{PolicyName: name, Pattern: "^a", ApplyTo: "queues",
			Definition: []byte("{\n\"max-length\": 5}")})), "Successfully set "+kind+
			` 'p' matching queues names in virtual host 'v' using pattern '^a' (priority: 0, definition: {"max-length":5})`)
		expect(n.Policies.Delete(ctx, name), "Successfully cleared "+kind+" 'p' in virtual host 'v'")
	}
	expect(errorOf(n.Import(ctx, []byte(`{"parameters":[{"component":"shovel","vhost":"v","name":"s",
		"value":{"src-uri":"amqp://u:secret@h"}}]}`))),
		"Successfully set parameter 's' of component 'shovel' in virtual host 'v'")
	expect(n.Parameters.Delete(ctx, meta.ParameterName{Component: "shovel", VHost: "v", Name: "s"}),
		"Successfully cleared parameter 's' of component 'shovel' in virtual host 'v'")
	expect(errorOf(n.Parameters.PutGlobal(ctx, meta.GlobalParameter{Name: "g", Value: []byte(`"secret"`)})),
		"Successfully set global parameter 'g'")
	expect(n.Parameters.DeleteGlobal(ctx, "g"), "Successfully cleared global parameter 'g'")
	expect(n.VHosts.Delete(ctx, "v"), "Deleting vhost 'v'")
}

// breakableMeta is a store whose commits fail once broken is set.
type breakableMeta struct {
	Meta
	broken atomic.Bool
}

func (m *breakableMeta) Commit(cs []meta.Change) error {
	if m.broken.Load() {
		return errors.New("the disk has failed")
	}
	return m.Meta.Commit(cs)
}

// TestAuditLogHasOnlyOwnCommittedChanges checks that a node logs neither a change that fails, nor
// its rollback, nor the changes of another node.
func TestAuditLogHasOnlyOwnCommittedChanges(t *testing.T) {
	a, store := &auditRecorder{}, &breakableMeta{}
	standalone := newNode(t, a.install, func(o *Options) { store.Meta, o.Meta = o.Meta, store })
	first, second := newMember(t, true, a.install), newMember(t, false, a.install)
	a.take()
	second.follow(first, 0, rand.New(rand.NewPCG(1, 2)))
	store.broken.Store(true)
	first.metaLog.failProposals(errors.New("no majority"))
	for _, n := range []*node{standalone, first.node} {
		if err := n.Users.Delete(t.Context(), "guest"); err == nil {
			t.Error("the change was committed")
		}
	}
	if got := a.take(); got != "" {
		t.Errorf("logged:\n%s", got)
	}
}
