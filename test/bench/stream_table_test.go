package main

import (
	"slices"
	"strings"
	"testing"
)

func TestStreamRowsCompareWithTheSameMetric(t *testing.T) {
	row := streamRow{thresholds: []threshold{{"write /s", 4, 0}, {"read µs", 1.5, 0}, {"peak RSS MB", 0, 200}}}
	other := []metric{{"write", perSecond, 100e3}, {"write", micros, 5}, {"read", micros, 0.1}}
	for _, c := range []struct {
		ours   metric
		others []metric
		want   string
		met    bool
	}{
		{metric{"write", perSecond, 500e3}, other, "write|100 k/s|500 k/s|5.00 ×|≥ 4.00 ×|met", true},
		{metric{"write", perSecond, 300e3}, other, "write|100 k/s|300 k/s|3.00 ×|≥ 4.00 ×|NOT MET", false},
		{metric{"read", micros, 0.2}, other, "read|0.10 µs|0.20 µs|2.00 ×|≤ 1.50 ×|NOT MET", false},
		{metric{"read", micros, 0.2}, nil, "read||0.20 µs||≤ 1.50 ×|", true},
		{metric{"peak RSS", megabytes, 300}, nil, "peak RSS||300 MB||≤ 200 MB|NOT MET", false},
	} {
		if cells, met := row.compare(c.ours, c.others); strings.Join(cells, "|") != c.want || met != c.met {
			t.Errorf("%v: got %q and %v, want %q and %v", c.ours, cells, met, c.want, c.met)
		}
	}
}

func TestOptionalStreamRowsRunOnlyOnRequest(t *testing.T) {
	rows, err := selectStreamRows("")
	if err != nil || len(rows) == 0 || slices.ContainsFunc(rows, func(w streamRow) bool { return w.optional }) {
		t.Errorf("default rows: %v, %v", rows, err)
	}
	if rows, err := selectStreamRows("memory,small"); err != nil || len(rows) != 2 {
		t.Errorf("two rows: %v, %v", rows, err)
	}
	if _, err := selectStreamRows("transient"); err == nil {
		t.Error("an unknown row was accepted")
	}
}
