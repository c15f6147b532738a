package exchange

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// A hashMap behaves like a map, even if hashes collide fully or partly.
func TestHashMapRandom(t *testing.T) {
	hashes := map[string]func(uint64) uint64{
		"spread":         func(n uint64) uint64 { return n * 0x9e3779b97f4a7c15 },
		"all equal":      func(uint64) uint64 { return 42 },
		"last bits only": func(n uint64) uint64 { return n << 60 },
		"two values":     func(n uint64) uint64 { return n % 2 << 63 },
	}
	keys := make([]string, 60)
	for n := range keys {
		keys[n] = fmt.Sprint("key", n)
	}
	for name, hash := range hashes {
		t.Run(name, func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(7, 7))
			var m *hashMap[int]
			model := map[string]int{}
			for step := range testkit.Size(5000, 1000, 500) {
				n, value := rnd.Uint64N(60), rnd.IntN(3) // 0 removes
				key, before := keys[n], m
				m = m.update(hash(n), key, func(old int) int {
					if old != model[key] {
						t.Fatalf("step %d: %q has %d, want %d", step, key, old, model[key])
					}
					return value
				})
				if same := model[key] == value; same != (m == before) {
					t.Fatalf("step %d: the value stays %v, the map changed %v", step, same, m != before)
				}
				model[key] = value
				checkHashMap(t, m, keys, model, hash)
			}
		})
	}
}

func checkHashMap(t *testing.T, m *hashMap[int], keys []string, model map[string]int, hash func(uint64) uint64) {
	t.Helper()
	sum := 0
	for n, key := range keys {
		if got := m.get(hash(uint64(n)), []byte(key)); got != model[key] {
			t.Fatalf("%q: %d, want %d", key, got, model[key])
		}
		sum += model[key]
	}
	if (sum == 0) != (m == nil) {
		t.Fatalf("the map is nil: %v", m == nil)
	}
}
