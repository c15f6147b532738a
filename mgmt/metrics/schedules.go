package metrics

import (
	"cmp"
	"slices"

	"github.com/leveretmq/leveret/service/schedule"
)

// schedules writes the metrics of the schedules that this node runs, which are Leveret extensions.
func (x *scrape) schedules() {
	var all []schedule.Progress
	x.src.Schedules.VisitLocal(func(p schedule.Progress) {
		if x.reader.SeesVHost(p.VHost) {
			all = append(all, p)
		}
	})
	slices.SortFunc(all, func(a, b schedule.Progress) int {
		return cmp.Or(cmp.Compare(a.VHost, b.VHost), cmp.Compare(a.Name, b.Name))
	})
	x.family("schedule_runs_total", counter, "Planned runs of a schedule, by result: published, missed or skipped")
	for _, p := range all {
		counts := [...]int64{p.Published, p.Missed, p.Skipped}
		for i, result := range [...]string{"published", "missed", "skipped"} {
			x.sample("schedule_runs_total", label("vhost", p.VHost, "schedule", p.Name, "result", result), float64(counts[i]))
		}
	}
	x.family("schedule_overdue_seconds", gauge, "How long a schedule has been due without publishing, or 0")
	for _, p := range all {
		x.sample("schedule_overdue_seconds", label("vhost", p.VHost, "schedule", p.Name), float64(p.Overdue)/1000)
	}
	const missed = "schedule_missed_run_timestamp_seconds"
	x.family(missed, gauge, "Unix time of a schedule's latest planned run, while that run is a missed one")
	for _, p := range all {
		if p.MissedAt != 0 {
			x.sample(missed, label("vhost", p.VHost, "schedule", p.Name), float64(p.MissedAt/1000))
		}
	}
}
