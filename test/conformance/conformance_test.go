package conformance

import (
	"embed"
	"slices"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/server/servertest"
)

//go:embed testdata
var testdata embed.FS

const (
	recordedCount = 510 // scenarios in testdata
	parallelism   = 8   // scenarios that run concurrently
)

// TestRecordedScenarios replays the sessions recorded from RabbitMQ 3.10.8 at every compatibility
// level. It skips those in testdata/not-yet.txt unless the broker under test is RabbitMQ itself. At
// level 4.3 it also skips those that were recorded again from RabbitMQ 4.3.5.
func TestRecordedScenarios(t *testing.T) {
	t.Parallel()
	runAtAllLevels(t, mustLoad(t, "testdata"), "levels/recorded.json", loadSkipList(t, "not-yet.txt"))
}

// TestNewestScenarios replays the sessions recorded from RabbitMQ 4.3.5. levels/newest.json lists
// where Leveret deliberately responds differently, and why.
func TestNewestScenarios(t *testing.T) {
	t.Parallel()
	if f := externalBroker(); f != nil && f.level != newestLevel {
		skipIfExternal(t, "the broker has another compatibility level")
	}
	scenarios, _ := loadNewest(t)
	list, err := loadDifferences(testdata, "testdata/levels/newest.json")
	if err != nil {
		t.Fatal(err)
	}
	changed, err := scenariosAtLevel(newestLevel, scenarios, list, nil)
	if err != nil {
		t.Fatal(err)
	}
	runUnlessSkipped(t, servertest.Options{Compatibility: newestLevel}, changed, nil)
	if externalBroker() != nil {
		return
	}
	// Every scenario that is listed as different must fail without its overrides.
	c, err := newCodec()
	if err != nil {
		t.Fatal(err)
	}
	c.level = newestLevel
	for _, s := range scenarios {
		differs := slices.ContainsFunc(list, func(d difference) bool { return d.Scenario == s.Name })
		opts := servertest.Options{Compatibility: newestLevel}
		if differs && runScenario(target(t, opts, s.needsHTTP()), c, s) == nil {
			t.Errorf("%s matches the recording; remove it from levels/newest.json", s.Name)
		}
	}
}

// TestOwnScenarios runs the scenarios that were written for this project.
func TestOwnScenarios(t *testing.T) {
	t.Parallel()
	runAtAllLevels(t, mustLoad(t, "testdata/own"), "levels/own.json", loadSkipList(t, "own-not-yet.txt"))
}

// runAtAllLevels runs scenarios at every compatibility level. An external broker is tested only at
// the level that LEVERET_TARGET_LEVEL names.
func runAtAllLevels(t *testing.T, scenarios []scenario, differences string, skipped map[string]string) {
	t.Helper()
	list, err := loadDifferences(testdata, "testdata/"+differences)
	if err != nil {
		t.Fatal(err)
	}
	_, rerecorded := loadNewest(t)
	for _, level := range levels() {
		if external := externalBroker(); external != nil && external.level != level {
			continue
		}
		t.Run(level, func(t *testing.T) {
			t.Parallel()
			changed, err := scenariosAtLevel(level, scenarios, list, rerecorded)
			if err != nil {
				t.Fatal(err)
			}
			if level == newestLevel {
				changed = slices.DeleteFunc(changed, func(s scenario) bool { return rerecorded[s.Name].Name != "" })
			}
			runUnlessSkipped(t, servertest.Options{Compatibility: level}, changed, skipped)
		})
	}
}

// runUnlessSkipped runs the scenarios that are not listed in skipped.
func runUnlessSkipped(t *testing.T, o servertest.Options, scenarios []scenario, skipped map[string]string) {
	t.Helper()
	b := broker{}
	if external := externalBroker(); external != nil {
		b = *external
	}
	var run []scenario
	skipCounts := map[string]int{}
	for _, s := range scenarios {
		if reason, ok := skipped[s.Name]; ok && !canRunSkipped(b, s) {
			skipCounts[reason]++
			continue
		}
		if s.needsLeveret() && b.oracle {
			skipCounts["not in RabbitMQ"]++
			continue
		}
		run = append(run, s)
	}
	for reason, n := range skipCounts {
		t.Logf("%d scenarios skipped: %s", n, reason)
	}
	t.Logf("%d of %d scenarios run", len(run), len(scenarios))
	runScenarios(t, o.Compatibility, run, func(t *testing.T, s scenario) broker { return target(t, o, s.needsHTTP()) })
}

// canRunSkipped reports whether b can run a scenario although it is listed as skipped.
func canRunSkipped(b broker, s scenario) bool {
	return b.oracle && (!s.needsHTTP() || b.management != "")
}

// runScenarios runs each scenario as a subtest. Scenarios run concurrently because they mostly
// wait. They can share a broker because each uses its own object names.
func runScenarios(t *testing.T, level string, scenarios []scenario, brokerFor func(t *testing.T, s scenario) broker) {
	c, err := newCodec()
	if err != nil {
		t.Fatal(err)
	}
	c.level = level
	next := make(chan scenario)
	var workers sync.WaitGroup
	for range parallelism {
		workers.Go(func() {
			for s := range next {
				t.Run(s.Name, func(t *testing.T) {
					if err := runScenario(brokerFor(t, s), c, s); err != nil {
						t.Error(err)
					}
				})
			}
		})
	}
	for _, s := range scenarios {
		next <- s
	}
	close(next)
	workers.Wait()
}

// loadNewest returns the scenarios recorded from the newest RabbitMQ, as a list and by name.
func loadNewest(t *testing.T) (list []scenario, byName map[string]scenario) {
	t.Helper()
	list, byName = mustLoad(t, "testdata/4.3"), map[string]scenario{}
	for i := range list {
		list[i].recorded = newestLevel
		byName[list[i].Name] = list[i]
	}
	return list, byName
}

func mustLoad(t *testing.T, dir string) []scenario {
	t.Helper()
	scenarios, err := loadScenarios(testdata, dir)
	if err != nil || len(scenarios) == 0 {
		t.Fatalf("%s has %d scenarios: %v", dir, len(scenarios), err)
	}
	return scenarios
}
