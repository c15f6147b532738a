// Package upgrade turns what earlier builds have stored into its present form, so that other code knows only that.
//
// A data directory's format number says nothing about its records, so each migration recognizes an old definition by
// its content, and is idempotent. A node migrates in memory whatever it decodes: its store, and the log entries and
// snapshots of other nodes. [Pending.Store] later stores the results as one ordinary metadata change.
//
// A migration never starts to delete or move messages. It does not make a redeclaration or an import fail that has
// succeeded before, because applications and definitions files keep their old text.
package upgrade

import (
	"iter"
	"log/slog"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// migrations run in this order for each decoded definition. A row must start from the definition that it replaces,
// because a log entry may have no other. The rows see no value older than [Value] returns.
var migrations = []migration{ // read-only
	row(migrateArguments),
	row(migratePartition),
	row(migrateBoundPartition),
	row(migratePolicy),
	row(migrateLink),
}

type migration func(*pass, meta.Definition)

// row returns a migration for one type of definition. migrate must not modify its argument; see pass.put.
func row[D meta.Definition](migrate func(*pass, D)) migration {
	return func(p *pass, d meta.Definition) {
		if d, ok := d.(D); ok {
			migrate(p, find(p, d))
		}
	}
}

// pass is one run of the migrations.
type pass struct {
	state   *meta.State
	changes meta.ChangeSet // they take precedence over state
	pending Pending
}

// find returns the current definition that has the key of probe, or nil.
func find[D meta.Definition](p *pass, probe D) D {
	d, _ := p.state.Find(p.changes, probe).(D)
	return d
}

// put adds or replaces a definition. The log gets event and its attributes when d is stored, unless event is empty.
func (p *pass) put(d meta.Definition, event string, attributes ...any) {
	key := p.changes.Put(d)
	lines := p.pending[key]
	if event != "" {
		lines = append(lines, logLine{event, attributes})
	}
	p.pending[key] = lines
}

func (p *pass) run(decoded iter.Seq[meta.Definition]) {
	for d := range decoded {
		for _, migrate := range migrations {
			migrate(p, d)
		}
	}
}

// Pending has the keys of the definitions that are migrated in memory, but not in the store. It needs the same lock as
// the metadata.
type Pending map[string][]logLine

type logLine struct {
	event      string
	attributes []any
}

// Load fills an empty state with the migrated contents of a store.
func Load(state *meta.State, load func(func(key, value []byte) error) error) (Pending, error) {
	if err := load(func(key, value []byte) error { return state.Load(key, Value(key, value)) }); err != nil {
		return nil, err
	}
	p := pass{state, meta.ChangeSet{}, Pending{}}
	p.run(state.Definitions())
	for _, d := range p.changes {
		if err := state.Restore(d); err != nil {
			return nil, err
		}
	}
	return p.pending, nil
}

// Decode is meta.DecodeChanges for values of any version. The result needs [Pending.Migrate].
func Decode(cs []meta.Change) (meta.ChangeSet, error) {
	cs = slices.Clone(cs)
	for i, c := range cs {
		cs[i].Value = Value(c.Key, c.Value)
	}
	return meta.DecodeChanges(cs)
}

// Migrate migrates decoded changes before they are applied to state.
func (pending Pending) Migrate(state *meta.State, changes meta.ChangeSet) {
	for key := range changes {
		delete(pending, key)
	}
	p := pass{state, changes, pending}
	p.run(slices.Values(slices.Collect(changes.Definitions())))
}

// Store returns the changes that store the migrated definitions, and a function that logs them after the commit.
func (pending Pending) Store(state *meta.State, logger *slog.Logger) (cs []meta.Change, committed func()) {
	var lines []logLine
	for _, key := range slices.Sorted(maps.Keys(pending)) {
		if put := state.PutAgain(key); put != nil {
			cs, lines = append(cs, put...), append(lines, pending[key]...)
		}
	}
	clear(pending) // a rollback brings back the old values, which Migrate notes again
	return cs, func() {
		for _, line := range lines {
			logger.Warn(line.event, line.attributes...)
		}
	}
}
