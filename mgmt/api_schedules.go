package mgmt

import (
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/mgmt/diagnose"
	"github.com/leveretmq/leveret/service/schedule"
)

// scheduleOf returns the fields of a schedule, with its next times after from.
func (c *request) scheduleOf(s *schedule.Status, from int64) api.Schedule {
	row := api.Schedule{VHost: s.VHost, Name: s.Name, Node: nonZero(s.Node), Warning: s.Warning(), Next: s.Next(from),
		Owner: nonZero(s.User), Value: c.broker().Parameters.ValueFor(c.user, s.Parameter)}
	if hasCounts(s) {
		row.Published, row.Missed, row.Skipped = &s.Published, &s.Missed, &s.Skipped
	}
	if row.State, row.Error = s.State(); s.Last != 0 {
		row.Last = &api.LastRun{Time: s.Last, ID: s.LastID()}
	}
	return row
}

// hasCounts is false if the leader of a schedule has not responded.
func hasCounts(s *schedule.Status) bool { return s.Node != "" || s.ID == 0 }

// checkSchedulePath checks a request about schedules, and returns the time after which it wants the next runs.
func (c *request) checkSchedulePath(after api.Time) (from int64, err error) {
	if c.srv.opt.Schedules == nil {
		return 0, notFound()
	}
	if from = c.broker().Now().UnixMilli(); after != "" {
		if from, err = units.ParseFutureTime(string(after), c.broker().Now()); err != nil {
			return 0, badField("from", err.Error())
		}
	}
	return from, c.checkVHost()
}

func fromScheduleError(err error) error {
	if errors.Is(err, schedule.ErrUnavailable) {
		return unavailable(err.Error())
	}
	return err
}

func (c *request) schedules(in *api.ScheduleQuery) (all lazyPaged[api.Schedule], _ error) {
	from, err := c.checkSchedulePath(in.From)
	if err != nil {
		return nil, err
	}
	for _, s := range c.srv.opt.Schedules.List(c.r.Context(), c.listScope()) {
		if !hasCounts(s) { // Get fails instead
			c.reportUnreachable(api.UnreachableScheduler, s.VHost)
		}
		build := func() api.Schedule { return c.scheduleOf(s, from) }
		all = append(all, &namedRow[api.Schedule]{name: s.Name, build: build})
	}
	return all, nil
}

func (c *request) schedule(in *api.ScheduleQuery) (*oneRow[api.Schedule], error) {
	from, err := c.checkSchedulePath(in.From)
	if err != nil {
		return nil, err
	}
	s, err := c.srv.opt.Schedules.Get(c.r.Context(), c.vhost(), c.vars["name"])
	if err != nil {
		return nil, fromScheduleError(err)
	}
	return &oneRow[api.Schedule]{c.scheduleOf(s, from)}, nil
}

func (c *request) previewSchedule(in *api.SchedulePreview) (runs api.NextRuns, _ error) {
	from, err := c.checkSchedulePath(in.From)
	if err != nil {
		return runs, err
	}
	p := meta.Parameter{ParameterName: c.parameterName(), Value: in.Value}
	next, err := c.srv.opt.Schedules.Preview(c.r.Context(), c.user, p, from)
	for _, t := range next {
		runs.Next = append(runs.Next, t.UnixMilli())
		runs.NextLocal = append(runs.NextLocal, t.Format("Mon 2006-01-02 15:04:05"))
	}
	return runs, err
}

func (c *request) pauseSchedule() error  { return c.setSchedulePaused(true) }
func (c *request) resumeSchedule() error { return c.setSchedulePaused(false) }

func (c *request) setSchedulePaused(paused bool) error {
	if _, err := c.checkSchedulePath(""); err != nil {
		return err
	}
	return c.respondChange(c.srv.opt.Schedules.SetPaused(c.r.Context(), c.user, c.vhost(), c.vars["name"], paused))
}

func (c *request) runSchedule() (*api.StartedRun, error) {
	if _, err := c.checkSchedulePath(""); err != nil {
		return nil, err
	}
	s, err := c.newSession(nil)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	id, err := c.srv.opt.Schedules.Run(c.r.Context(), s, c.vhost(), c.vars["name"])
	if err == nil {
		s.Audit(broker.ScheduleTriggered, "", 1, "schedule", c.vars["name"], "id", id)
	}
	return &api.StartedRun{ID: id}, fromScheduleError(err)
}

// scheduleFindings returns one finding for the blocked schedules of each virtual host that this node runs. Every node
// reports the virtual hosts that none runs.
func (d *diagnosis) scheduleFindings() (all []diagnose.Finding) {
	blocked := func(vhost, name, reason string, count int) diagnose.Finding {
		return diagnose.New("schedule_blocked", "name", name, "schedules", count, "reason", reason).In(vhost)
	}
	first, counts := map[string]schedule.Progress{}, map[string]int{}
	var doubted []schedule.Progress
	d.schedules.VisitLocal(func(p schedule.Progress) {
		if len(p.Doubts) > 0 {
			doubted = append(doubted, p)
		}
		if p.Error != "" {
			if counts[p.VHost]++; counts[p.VHost] == 1 || p.Name < first[p.VHost].Name {
				first[p.VHost] = p
			}
		}
	})
	for vhost, p := range first {
		all = append(all, blocked(vhost, p.Name, p.Error, counts[vhost]))
	}
	names := sync.OnceValue(d.broker.Schedules.Names)
	for _, t := range d.broker.StateQueues.Tables(broker.ScheduleTable) {
		if t.Leader == "" && len(names()[t.VHost]) > 0 { // as for a moment during each election
			f := blocked(t.VHost, slices.Min(names()[t.VHost]), schedule.NoLeader, len(names()[t.VHost]))
			f.Delayed = true
			all = append(all, f)
		}
	}
	return append(all, d.ambiguousSchedules(doubted)...)
}

// ambiguousSchedules returns one finding for each virtual host with schedules that would be refused as new ones.
func (d *diagnosis) ambiguousSchedules(doubted []schedule.Progress) (all []diagnose.Finding) {
	slices.SortFunc(doubted, func(x, y schedule.Progress) int { return strings.Compare(x.Name, y.Name) })
	reported := map[string]bool{}
	for _, p := range doubted {
		if reason := d.broker.Schedules.Warning(p.VHost, p.Doubts); reason != "" && !reported[p.VHost] {
			f := diagnose.New("schedule_ambiguous", "name", p.Name, "reason", reason).In(p.VHost)
			all, reported[p.VHost] = append(all, f), true
		}
	}
	return all
}
