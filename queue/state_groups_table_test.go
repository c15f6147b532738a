package queue

import (
	"math/rand/v2"
	"reflect"
	"testing"
)

// TestGroupTableMatchesMap inserts and removes groups at random, in phases that fill and empty the table.
func TestGroupTableMatchesMap(t *testing.T) {
	const keys = 3000
	rng, table, want := rand.New(rand.NewPCG(1, 2)), newGroupTable(1), map[uint64]uint32{}
	for step := range 200_000 {
		hash, filling := 1+rng.Uint64N(keys), step/20_000%2 == 0
		n := table.find(hash)
		if n != want[hash] || table.keyed != len(want) {
			t.Fatalf("step %d: found group %d of %d, want %d of %d", step, n, table.keyed, want[hash], len(want))
		}
		switch rarely := rng.IntN(8) == 0; {
		case n == 0 && (filling || rarely):
			want[hash] = table.insert(hash)
		case n != 0 && (!filling || rarely):
			table.remove(n)
			delete(want, hash)
		}
	}
	if table.unused > unkeyed+1+keys {
		t.Errorf("%d keys used %d numbers; freed numbers must be reused", keys, table.unused)
	}
}

// TestGroupTableSeparatesEqualTags searches for two hashes with the same 32-bit tag.
func TestGroupTableSeparatesEqualTags(t *testing.T) {
	table, seen := newGroupTable(1), map[uint32]uint64{}
	hash := uint64(1)
	for ; seen[table.tag(hash)] == 0; hash++ {
		seen[table.tag(hash)] = hash
	}
	other := seen[table.tag(hash)]
	first := table.insert(other)
	if n := table.find(hash); n != 0 {
		t.Fatalf("found group %d for a hash that only has the same tag", n)
	}
	second := table.insert(hash)
	if table.remove(first); table.find(other) != 0 || table.find(hash) != second {
		t.Errorf("found groups %d and %d, want 0 and %d", table.find(other), table.find(hash), second)
	}
}

// TestGroupIsSmall protects the memory use of ten million groups. A pointer would double it, because
// the broker allows more garbage for memory that the collector must scan.
func TestGroupIsSmall(t *testing.T) {
	typ := reflect.TypeFor[group]()
	if typ.Size() > 56 {
		t.Errorf("a group takes %d bytes, want at most 56", typ.Size())
	}
	for i := range typ.NumField() {
		if f := typ.Field(i); f.Type.Kind() > reflect.Uint64 {
			t.Errorf("group.%s is not an integer", f.Name)
		}
	}
}
