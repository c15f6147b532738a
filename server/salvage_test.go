package server

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/persistence"
)

// changeMeta changes the metadata of a stopped node.
func changeMeta(t *testing.T, dir string, changes func(key []byte) *persistence.Change) {
	t.Helper()
	m, err := persistence.OpenMeta(filepath.Join(dir, "meta.db"))
	if err != nil {
		t.Fatal(err)
	}
	var cs []persistence.Change
	err = m.Load(func(key, _ []byte) error {
		if c := changes(bytes.Clone(key)); c != nil {
			cs = append(cs, *c)
		}
		return nil
	})
	if err == nil && len(cs) > 0 {
		err = m.Commit(cs)
	}
	if err != nil || len(cs) == 0 {
		t.Fatalf("%d changes: %v", len(cs), err)
	}
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
}

// Salvage keeps every readable definition and recreates the definitions that these depend on.
func TestSalvageKeepsReadableDefinitions(t *testing.T) {
	const vhost, user, permission, exchange, queue = 2, 3, 4, 5, 6 // key kinds; see docs/internals/storage-format.md
	for _, k := range []struct {
		name     string
		damage   func(key []byte) *persistence.Change
		messages int
		users    int
	}{
		{"a user", func(key []byte) *persistence.Change {
			if key[0] == user {
				return &persistence.Change{Key: key, Value: []byte("nonsense")}
			}
			return nil
		}, 100, 0},
		{"a virtual host and an exchange", func(key []byte) *persistence.Change {
			if key[0] == vhost || key[0] == exchange && bytes.HasSuffix(key, []byte("amq.direct")) {
				return &persistence.Change{Key: key, Value: []byte{200}}
			}
			return nil
		}, 100, 1},
		{"a queue", func(key []byte) *persistence.Change {
			if key[0] == queue {
				return &persistence.Change{Key: key, Value: []byte{4, 1}}
			}
			return nil
		}, -1, 1},
		{"an argument of a queue", func(key []byte) *persistence.Change {
			if key[0] == queue {
				q := meta.Queue{ID: 100, VHost: "/", Name: "q", Durable: true,
					Arguments: message.Table{{Name: "x-queue-type", Value: "quorue"}}}
				return &persistence.Change{Key: key, Value: meta.New().PutQueue(&q)[0].Value}
			}
			return nil
		}, -1, 1},
		{"all but the queue", func(key []byte) *persistence.Change {
			if key[0] != queue {
				return &persistence.Change{Key: key, Value: []byte{99}}
			}
			return nil
		}, 100, 0},
	} {
		t.Run(k.name, func(t *testing.T) {
			dir := t.TempDir()
			fillDataDir(t, dir)
			changeMeta(t, dir, k.damage)
			if s, err := Start(t.Context(), Options{DataDir: dir}); err == nil {
				_ = s.Shutdown(t.Context())
				t.Fatal("Start succeeded on corrupt metadata")
			} else if !strings.Contains(err.Error(), "start with --salvage") {
				t.Errorf("the error does not suggest --salvage: %v", err)
			}
			for _, salvage := range []bool{true, false, true} { // only the first start has anything to repair
				s := startNode(t, Options{DataDir: dir, Salvage: salvage})
				if users := s.broker.Users.List(); len(users) != k.users {
					t.Errorf("%d users, want %d", len(users), k.users)
				}
				messages := -1
				if q, ok := s.broker.Views.Queue("/", "q"); ok {
					messages = q.Ready
				}
				if messages != k.messages {
					t.Errorf("%d messages, want %d", messages, k.messages)
				}
				if _, ok := s.broker.Views.Exchange("/", "amq.direct"); !ok {
					t.Error("amq.direct is missing")
				}
				if err := s.Shutdown(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			names, _ := os.ReadDir(dir)
			bad := 0
			for _, n := range names {
				if strings.HasSuffix(n.Name(), ".bad") {
					bad++
				}
			}
			if bad != 1 {
				t.Errorf("%d corrupt files are kept, want 1", bad)
			}
		})
	}
}
