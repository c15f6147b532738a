package mgmt

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/diagnose"
	"github.com/leveretmq/leveret/schedule"
)

// scheduleColumns returns the fields of a schedule, with its next times after from.
func scheduleColumns(c *request, from int64) []column[*schedule.Status] {
	return []column[*schedule.Status]{
		{"vhost", func(s *schedule.Status) any { return s.VHost }},
		{"name", func(s *schedule.Status) any { return s.Name }},
		{"node", func(s *schedule.Status) any { return orNull(s.Node) }},
		{"state", func(s *schedule.Status) any { state, _ := s.State(); return state }},
		{"error", func(s *schedule.Status) any { _, cause := s.State(); return cause }},
		{"warning", func(s *schedule.Status) any { return s.Warning() }},
		{"next", func(s *schedule.Status) any { return timeList(s.Next(from)) }},
		{"last", func(s *schedule.Status) any {
			if s.Last == 0 {
				return nil
			}
			return object{{"time", s.Last}, {"id", s.LastID()}}
		}},
		{"published", func(s *schedule.Status) any { return s.Published }},
		{"missed", func(s *schedule.Status) any { return s.Missed }},
		{"skipped", func(s *schedule.Status) any { return s.Skipped }},
		{"owner", func(s *schedule.Status) any { return orNull(s.User) }},
		{"value", func(s *schedule.Status) any { return c.broker().Parameters.ValueFor(c.user, s.Parameter) }},
	}
}

func timeList(times []int64) list {
	all := list{}
	for _, t := range times {
		all = append(all, t)
	}
	return all
}

// checkSchedulePath checks a request about schedules, and returns the time after which it wants the next runs.
func (c *request) checkSchedulePath() (from int64, err error) {
	if c.srv.opt.Schedules == nil {
		return 0, notFound()
	}
	if from = c.broker().Now().UnixMilli(); c.query.Has("from") {
		if from, err = units.ParseFutureTime(c.query.Get("from"), c.broker().Now()); err != nil {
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

func (c *request) schedules() error {
	from, err := c.checkSchedulePath()
	if err != nil {
		return err
	}
	return respondPage(c, scheduleColumns(c, from), c.srv.opt.Schedules.List(c.r.Context(), c.listScope()))
}

func (c *request) schedule() error {
	from, err := c.checkSchedulePath()
	if err != nil {
		return err
	}
	s, err := c.srv.opt.Schedules.Get(c.r.Context(), c.vhost(), c.vars["name"])
	if err != nil {
		return fromScheduleError(err)
	}
	return respondRow(c, scheduleColumns(c, from), s)
}

func (c *request) previewSchedule() error {
	from, err := c.checkSchedulePath()
	if err != nil {
		return err
	}
	b, err := c.readObject("value")
	if err != nil {
		return err
	}
	p := meta.Parameter{ParameterName: c.parameterName(), Value: b["value"]}
	next, err := c.srv.opt.Schedules.Preview(c.r.Context(), c.user, p, from)
	if err != nil {
		return err
	}
	millis, local := list{}, list{}
	for _, t := range next {
		millis, local = append(millis, t.UnixMilli()), append(local, t.Format("Mon 2006-01-02 15:04:05"))
	}
	return c.respond(object{{"next", millis}, {"next_local", local}})
}

func (c *request) pauseSchedule() error  { return c.setSchedulePaused(true) }
func (c *request) resumeSchedule() error { return c.setSchedulePaused(false) }

func (c *request) setSchedulePaused(paused bool) error {
	if _, err := c.checkSchedulePath(); err != nil {
		return err
	}
	return c.respondChange(c.srv.opt.Schedules.SetPaused(c.r.Context(), c.user, c.vhost(), c.vars["name"], paused))
}

func (c *request) runSchedule() error {
	if _, err := c.checkSchedulePath(); err != nil {
		return err
	}
	s, err := c.newSession(nil)
	if err != nil {
		return err
	}
	defer s.Close()
	id, err := c.srv.opt.Schedules.Run(c.r.Context(), s, c.vhost(), c.vars["name"])
	if err != nil {
		return fromScheduleError(err)
	}
	return c.respond(object{{"id", id}})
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

// withScheduleSpecs adds the OpenAPI descriptions of the endpoints for schedules.
func withScheduleSpecs(all map[string]operationSpec) map[string]operationSpec {
	one := objectSchema("vhost:string name:string node:string? state:string error:string warning:string " +
		"next:array last:object? published:integer missed:integer skipped:integer owner:string? value:object")
	maps.Copy(all, map[string]operationSpec{
		"GET schedules":                         {query: "from:time", response: arraySchema(one)},
		"GET schedules/{vhost}":                 {query: "from:time", response: arraySchema(one)},
		"GET schedules/{vhost}/{name}":          {query: "from:time", response: one},
		"PUT schedules/{vhost}/{name}/pause":    {status: "204"},
		"PUT schedules/{vhost}/{name}/resume":   {status: "204"},
		"POST schedules/{vhost}/{name}/run":     {status: "200", response: objectSchema("id:string")},
		"POST schedules/{vhost}/{name}/preview": {status: "200", query: "from:time", request: objectSchema("value:object"), response: objectSchema("next:array next_local:array")},
	})
	return all
}
