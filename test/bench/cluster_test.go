package main

import (
	"context"
	"strings"
	"testing"
)

func TestClusterRowUsesMediansAndPairedRatios(t *testing.T) {
	rates := map[string][]float64{rabbitName: {10, 100, 20}, "ours": {40, 200, 30}, "NATS": {1, 2, 3}}
	for _, c := range []struct {
		name  string
		nats  bool
		limit relativeLimit
		want  string
		met   bool
	}{
		{"met", true, relativeLimit{perSecond, 2, rabbitName},
			"| 20.0 /s | 2.00 /s | 40.0 /s | /s ≥ 2.00 × RabbitMQ (is 2.00 ×) | met |", true},
		{"rate missed", false, relativeLimit{perSecond, 3, rabbitName},
			"| - | 40.0 /s | /s ≥ 3.00 × RabbitMQ (is 2.00 ×) | NOT MET: /s", false},
		{"product absent", false, relativeLimit{perSecond, 3, "abc"}, "| /s ≥ 3.00 × abc (not compared) |  |", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := &runner{runs: 3, progress: &strings.Builder{},
				products: []*product{rabbitMQ(""), natsProducts("")[0], leveret("ours", "")}}
			runs := map[*product]int{}
			measure := func(_ context.Context, _ *runner, p *product) ([]metric, error) {
				runs[p]++
				return []metric{{"", perSecond, rates[p.name][runs[p]-1]}}, nil
			}
			w := row{nats: c.nats, measureCluster: measure, relative: []relativeLimit{c.limit}}
			o, err := r.measure(t.Context(), w)
			if err != nil {
				t.Fatal(err)
			}
			if table, met := r.table([]*outcome{o}); !strings.Contains(table, c.want) || met != c.met {
				t.Errorf("met = %v, want %v and %q in:\n%s", met, c.met, c.want, table)
			}
		})
	}
}

func TestRelativeLimitIsAMaximumForCosts(t *testing.T) {
	limit, other := relativeLimit{micros, 0.5, rabbitName}, [][]metric{{{"", micros, 10}}}
	for cost, want := range map[float64]bool{5: false, 6: true} {
		if text, _, missed := limit.check([][]metric{{{"", micros, cost}}}, other); missed != want {
			t.Errorf("%s: missed = %v", text, missed)
		}
	}
}
