package main

import (
	"context"
	"io"
	"strings"
	"testing"
)

func TestMetricString(t *testing.T) {
	for _, c := range []struct {
		f    metric
		want string
	}{
		{metric{"", perSecond, 1_234_567}, "1,230,000/s"},
		{metric{"", perSecond, 45_600}, "45,600/s"},
		{metric{"", perSecond, 4_560}, "4,560/s"},
		{metric{"", perSecond, 456}, "456/s"},
		{metric{"", micros, 0.256}, "0.26 µs"},
		{metric{"fill", micros, 12.34}, "fill 12.3 µs"},
		{metric{"RSS", megabytes, 2345.6}, "RSS 2,350 MB"},
		{metric{"open", files, 7}, "open 7 files"},
		{metric{"confirm p50", millis, 0.3}, "confirm p50 0.30 ms"},
	} {
		if got := c.f.String(); got != c.want {
			t.Errorf("%+v prints %q, want %q", c.f, got, c.want)
		}
	}
}

// scripted measures a row in which each product reports its values in turn, over and over. It also returns the
// first letters of the products, in the order of their runs.
func scripted(t *testing.T, w row, unit string, values map[string][]float64) (table string, passed bool, order string) {
	r := &runner{progress: io.Discard, peers: []*product{rabbitMQ(""), natsProducts("")[0]},
		builds: []*product{leveret("a", ""), leveret("b", "")}}
	w.measureCluster = func(_ context.Context, _ *runner, p *product) ([]metric, error) {
		run := strings.Count(order, p.name[:1])
		order += p.name[:1]
		if v := values[p.name]; v != nil {
			return []metric{{"", unit, v[run%len(v)]}}, nil
		}
		return nil, nil
	}
	table, passed = r.table([]*outcome{r.measure(t.Context(), w)})
	return table, passed, order
}

func TestProductsTakeTurns(t *testing.T) {
	for want, w := range map[string]row{"RNabRNbaRNab": {nats: true}, "Rab": {once: true},
		"Rabbaab": {onceOnRabbitMQ: true}, "abbaab": {leveretOnly: true}, "RaRaRa": {sourceOnly: true}} {
		if _, _, order := scripted(t, w, micros, nil); order != want {
			t.Errorf("the order is %s, want %s", order, want)
		}
	}
}

func TestComparisonWithAnotherBuild(t *testing.T) {
	for _, c := range []struct {
		unit string
		a, b []float64
		want string
		runs int
	}{
		{micros, []float64{102}, []float64{100}, "| 102 µs | 100 µs: 1.02 × (1.02 to 1.02) |  |", 3},
		{micros, []float64{105, 210}, []float64{100, 200}, "1.05 × (1.05 to 1.05) | WORSE than b |", 10},
		{micros, []float64{110, 90}, []float64{100}, "1.10 × (0.90 to 1.10) | too noisy |", 3},
		{micros, []float64{110, 101}, []float64{100}, "| probably worse than b |", 10},
		{millis, []float64{110, 110, 110, 110, 110, 110, 110, 110, 50}, []float64{100}, "(1.10 to 1.10) | WORSE", 10},
		{millis, []float64{110, 110, 110, 110, 90}, []float64{100}, "(0.90 to 1.10) | too noisy |", 5},
		{perSecond, []float64{95}, []float64{100}, "WORSE", 10},
		{bandwidth, []float64{95}, []float64{100}, "WORSE", 10},
		{perSecond, []float64{200}, []float64{100}, ") |  |", 3},
		{megabytes, []float64{109}, []float64{100}, ") |  |", 3},
		{megabytes, []float64{111}, []float64{100}, "WORSE", 10},
	} {
		table, passed, order := scripted(t, row{leveretOnly: true}, c.unit, map[string][]float64{"a": c.a, "b": c.b})
		if !strings.Contains(table, c.want) || passed == strings.Contains(c.want, "WORSE") || len(order) != 2*c.runs {
			t.Errorf("%v: passed = %v after the runs %s:\n%s", c, passed, order, table)
		}
	}
}

func TestSingleRunIsRepeatedOnlyIfMuchWorse(t *testing.T) {
	for runs, a := range map[int][]float64{1: {120}, 2: {130, 100}, 8: {1000}} {
		table, passed, order := scripted(t, row{leveretOnly: true, once: true}, seconds,
			map[string][]float64{"a": a, "b": {100}})
		if len(order) != 2*runs || passed != (runs < minPairs) {
			t.Errorf("%v: passed = %v after the runs %s:\n%s", a, passed, order, table)
		}
	}
}

func TestFailedColumnDoesNotPass(t *testing.T) {
	r := &runner{peers: []*product{rabbitMQ("")}, builds: []*product{leveret("a", ""), leveret("b", "")}}
	runs := map[string][][]metric{"a": {{{"", micros, 1}}}}
	for _, name := range []string{"b", rabbitName, baselineName} {
		table, passed := r.table([]*outcome{{row{}, runs, map[string]bool{name: true}}})
		if passed || !strings.Contains(table, "| NOT COMPARED: "+name+" failed |") {
			t.Errorf("%s: passed = %v:\n%s", name, passed, table)
		}
	}
}

func TestLimitsApplyToPairedRatios(t *testing.T) {
	values := map[string][]float64{rabbitName: {10, 100, 25}, "a": {40, 200, 30}}
	for _, c := range []struct {
		unit  string
		limit limit
		want  string
	}{
		{perSecond, limit{perSecond, 2, rabbitName}, "| 25.0/s: 2.00 × (1.20 to 4.00) | met: ≥ 2.00 × RabbitMQ |"},
		{perSecond, limit{perSecond, 3, rabbitName}, "NOT MET: ≥ 3.00 × RabbitMQ"},
		{micros, limit{micros, 3, rabbitName}, "| met: ≤ 3.00 × RabbitMQ"},
		{micros, limit{micros, 1, rabbitName}, "NOT MET"},
		{micros, limit{micros, 1, mosquittoName}, ") |  |"},
		{times, limit{times, 40, itself}, "| met: ≤ 40.0 × |"},
		{times, limit{times, 39, itself}, "NOT MET"},
		{micros, limit{times, 1, itself}, "NOT MEASURED"},
	} {
		table, passed, _ := scripted(t, row{limits: []limit{c.limit}}, c.unit, values)
		if !strings.Contains(table, c.want) || passed == strings.Contains(c.want, "NOT") {
			t.Errorf("%v: passed = %v:\n%s", c, passed, table)
		}
	}
}

func TestPageShowsMedians(t *testing.T) {
	run := func(v float64) []metric { return []metric{{"", perSecond, 1000 * v}, {"", micros, v}} }
	r := &runner{builds: []*product{leveret("a", "")}}
	page := r.page([]*outcome{{row{key: "replicated"},
		map[string][][]metric{"a": {run(9), run(1), run(2)}, natsName: {run(3)}}, map[string]bool{rabbitName: true}}})
	if want := "| Full speed | failed | 3,000/s, 3.00 µs |  | 2,000/s, 2.00 µs |\n"; !strings.Contains(page, want) {
		t.Errorf("%q is not in:%s", want, page)
	}
}
