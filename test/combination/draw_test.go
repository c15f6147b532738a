package combination

import (
	"maps"
	"reflect"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/queue"
)

// TestEveryKeyHasFeature looks at what plans send to the broker, so a row cannot merely claim a key.
func TestEveryKeyHasFeature(t *testing.T) {
	used := object{}
	for _, f := range features {
		for _, c := range []combination{mustComplete(t, f.name), mustComplete(t, f.name+",policy")} {
			for seed := range uint64(10) {
				p := newPlan(seed, c)
				arguments, policy, _ := p.divideSettings()
				for _, settings := range []object{arguments, policy, p.exchangePolicy} {
					maps.Copy(used, settings)
				}
			}
		}
	}
	for _, k := range queue.IgnoredKeys() { // they have no effect
		used[k.Policy], used[k.Argument] = true, true
	}
	for _, k := range queue.PolicyKeys() {
		if used[k.Name] == nil {
			t.Errorf("no feature sets the policy key %s; add a row to features.go", k.Name)
		}
	}
	for _, a := range queue.DeclareArguments() {
		if used[a.Name] == nil {
			t.Errorf("no feature sets the queue argument %s; add a row to features.go", a.Name)
		}
	}
}

func TestTableIsConsistent(t *testing.T) {
	for i, f := range features {
		if features[:i].has(f.name) || features[i+1:].has(f.name) {
			t.Errorf("another row has the name, slot or trait %s", f.name)
		}
		for _, tag := range f.needs {
			if !features[:i].has(tag) {
				t.Errorf("%s needs %s, which no earlier row has", f.name, tag)
			}
		}
		for _, tag := range f.excludes {
			if !features.has(tag) {
				t.Errorf("%s excludes %s, which no row has", f.name, tag)
			}
		}
	}
}

// TestSeedsCoverEveryPair checks the seeds of "make combinations".
func TestSeedsCoverEveryPair(t *testing.T) {
	drawn := map[[2]*feature]bool{}
	for seed := range uint64(20_000) {
		c := draw(seed+1, "")
		if c == nil {
			t.Fatalf("seed %d has no valid combination", seed+1)
		}
		for i, f := range c {
			for _, g := range c[:i] {
				drawn[[2]*feature{g, f}] = true
			}
		}
	}
	t.Logf("%d features, %d pairs", len(features), len(drawn))
	for i, f := range features {
		for _, g := range features[:i] {
			if !drawn[[2]*feature{g, f}] && complete(g.name+","+f.name) != nil {
				t.Errorf("no seed combines %s and %s; raise the weight of one", g.name, f.name)
			}
		}
	}
}

func TestEveryThirdSeedSetsNothing(t *testing.T) {
	for seed := uint64(3); seed < 300; seed += 3 {
		if c := draw(seed, ""); newPlan(seed, c).usesSettings() || !c.has("lose-disk") {
			t.Errorf("seed %d draws %s", seed, c)
		}
	}
	t.Log(withoutSettings())
}

func TestSeedFixesPlan(t *testing.T) {
	for seed := range uint64(50) {
		a, b := newPlan(seed, draw(seed, "")), newPlan(seed, complete(draw(seed, "").String()))
		if a.String() != b.String() || !reflect.DeepEqual(a.settings, b.settings) ||
			!reflect.DeepEqual(a.messages, b.messages) {
			t.Errorf("seed %d has two plans", seed)
		}
	}
}

func TestReduce(t *testing.T) {
	large := draw(1, "cluster,quorum,schedule,max-length,publish-mqtt")
	got := reduce(large, func(c combination) bool { return c.has("schedule") && c.has("max-length") })
	if want := complete("schedule,max-length"); !slices.Equal(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}
