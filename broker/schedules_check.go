package broker

import (
	"cmp"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// CheckedSchedule is what package schedule tells the broker about a valid value.
type CheckedSchedule struct {
	Timing string  // changes whenever the planned times do; a stored format
	Next   []int64 // the next runs, in Unix milliseconds
	Doubts []ScheduleDoubt
	// NewSpelling is a value that nodes before cluster version 8 cannot read, or "".
	NewSpelling string
}

// ScheduleDoubt is a part of a value that can run, but probably not as its author meant. It is refused, unless the
// stored schedule has it already: that schedule keeps running, on nodes of every version alike, and can be paused.
type ScheduleDoubt struct {
	Text   string // the key, the cause and the remedy
	Value  string
	Target string // if a queue or an exchange has this name, the part is as it was meant
}

// checkSupported needs mu to be held.
func (s *ScheduleStore) checkSupported(c CheckedSchedule) error {
	if c.NewSpelling == "" {
		return nil
	}
	return s.version.refuseNewSetting(c.NewSpelling)
}

// Admit returns the error with which a valid value is refused for its doubts, or for the versions of the nodes.
func (s *ScheduleStore) Admit(p meta.Parameter, c CheckedSchedule) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return cmp.Or(s.checkSupported(c), s.refuseNewDoubts(p.ParameterName, s.unresolved(p.VHost, c.Doubts)))
}

// Warning returns the text of the first doubt about a stored schedule that still applies, or "".
func (s *ScheduleStore) Warning(vhost string, doubts []ScheduleDoubt) string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if doubts = s.unresolved(vhost, doubts); len(doubts) > 0 {
		return doubts[0].Text
	}
	return ""
}

// unresolved returns a copy of doubts without those whose target exists. mu must be held.
func (s *ScheduleStore) unresolved(vhost string, doubts []ScheduleDoubt) []ScheduleDoubt {
	return slices.DeleteFunc(slices.Clone(doubts), func(d ScheduleDoubt) bool {
		v := s.vhosts[vhost]
		return d.Target != "" && v != nil && (v.queues[d.Target] != nil || v.exchanges[d.Target] != nil)
	})
}

// refuseNewDoubts needs mu to be held.
func (s *ScheduleStore) refuseNewDoubts(n meta.ParameterName, doubts []ScheduleDoubt) error {
	var stored CheckedSchedule
	if old, _ := s.find(n.VHost, n.Name); old.ID != 0 && len(doubts) > 0 && s.opt.CheckSchedule != nil {
		stored, _ = s.opt.CheckSchedule(old.Parameter, s.opt.Clock.Now()) // an invalid value excuses nothing
	}
	for _, d := range doubts {
		if !slices.Contains(stored.Doubts, d) {
			return invalidf("invalid schedule: %s", d.Text)
		}
	}
	return nil
}

// importedSchedule is a schedule of an import that can run.
type importedSchedule struct {
	meta.Parameter
	CheckedSchedule
}

func (i *importer) isSchedule(component string) bool {
	return component == ComponentSchedule && i.b.opt.CheckSchedule != nil
}

// checkSchedule validates an imported schedule. A value that is stored already does not fail the import,
// even if it is refused today, because a node that imports it at startup must start.
func (i *importer) checkSchedule(p meta.Parameter) {
	c, invalid := i.b.opt.CheckSchedule(p, i.b.opt.Clock.Now())
	i.checks = append(i.checks, func() error {
		s, old := i.b.Schedules, i.b.meta.Parameters[p.ParameterName]
		doubts := slices.DeleteFunc(s.unresolved(p.VHost, c.Doubts), func(d ScheduleDoubt) bool {
			return d.Target != "" && slices.ContainsFunc(i.importedTargets(p.VHost),
				func(t policyTarget) bool { return t.name == d.Target })
		})
		unusable := cmp.Or(invalid, s.checkSupported(c))
		err := cmp.Or(unusable, s.refuseNewDoubts(p.ParameterName, doubts))
		switch {
		case err == nil:
			if i.schedules = append(i.schedules, importedSchedule{p, c}); len(doubts) > 0 {
				i.warn("parameters", p.VHost, p.Name, "the schedule keeps running, but probably not as it was meant: %s",
					doubts[0].Text)
			}
			next := append([]int64{}, c.Next...) // not null in JSON
			i.report.Schedules = append(i.report.Schedules, ImportedSchedule{p.VHost, p.Name, next})
		case old != nil && meta.Equal(old, &p):
			i.skip("parameters", p.VHost, p.Name, "the schedule does not run: %v", err)
		case old != nil && unusable == nil:
			i.skip("parameters", p.VHost, p.Name, "skipped, and the existing schedule was not changed: %v", err)
		case invalid == nil && unusable != nil:
			return err // the import at startup waits for outdated nodes
		default:
			return withLocation(err, p.VHost+"/"+p.Component+"/"+p.Name)
		}
		return nil
	})
}

// importAll stores the schedules of an import, which only an administrator can run. An import at startup runs
// unattended, so it takes over no schedule of a deleted user. mu must be held.
func (s *ScheduleStore) importAll(all []importedSchedule, atStartup bool) (cs []meta.Change) {
	for _, x := range all {
		old, _ := s.find(x.VHost, x.Name)
		var owner string
		if atStartup && onlyPauseDiffers(old.Value, x.Value) {
			owner = old.User
		}
		if s.isOrphan(old) && !atStartup || !s.isApproved(&x.Parameter) {
			cs = append(cs, s.store(new(x.Parameter), x.CheckedSchedule, owner)...)
		}
	}
	return cs
}
