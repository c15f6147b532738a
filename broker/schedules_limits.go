package broker

import (
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/quota"
)

// defaultMaxSchedules is how many schedules one virtual host can have. The cluster has room for an eighth more, which
// only virtual hosts with few schedules can use; see package quota.
const defaultMaxSchedules = 10_000

// scheduleBytes estimates the memory of a schedule. Its leader also holds the value in parsed form.
func scheduleBytes(p *meta.Parameter) int64 {
	if p == nil {
		return 0
	}
	return int64(1000 + 2*len(p.Value))
}

// countSchedule implements meta.State.OnParameter. Every node counts every schedule, because any may have to run it.
func (budgets *MemoryBudgets) countSchedule(p *meta.Parameter, n int64) {
	if p.Component == ComponentSchedule {
		budgets.Quotas.Add(quota.Schedules, p.VHost, n*scheduleBytes(p))
	}
}

// pendingSchedules is what admit has admitted, and an import has not stored yet.
type pendingSchedules struct {
	count, newVHosts int
	bytes            int64 // of all virtual hosts together, so that an import cannot give each the whole total
	byVHost          map[string]int
}

// admit refuses a schedule that exceeds a limit, and otherwise adds it to pending. An import at startup must not depend
// on the node's memory, and so does not set limitsBytes. mu must be held.
func (s *ScheduleStore) admit(p *meta.Parameter, pending *pendingSchedules, limitsBytes bool) error {
	old := s.meta.Parameters[p.ParameterName]
	if old == nil {
		if err := s.admitNew(p.VHost, pending); err != nil {
			return err
		}
	}
	growth := scheduleBytes(p) - scheduleBytes(old)
	if pending.bytes += growth; growth <= 0 || !limitsBytes {
		return nil
	}
	if err := s.quotas.Check(quota.Schedules, p.VHost, pending.bytes); err != nil {
		return invalidf("Validation failed\n\n%v. %s\n", err, quota.Schedules.Remedy())
	}
	return nil
}

func (s *ScheduleStore) admitNew(vhost string, pending *pendingSchedules) error {
	limit, isSet := s.opt.Rules.Parameters[ComponentSchedule]
	if !isSet {
		limit = defaultMaxSchedules
	}
	names := s.meta.ParameterNames(ComponentSchedule)
	own, all := len(names[vhost])+pending.byVHost[vhost], s.meta.CountParameters(ComponentSchedule)+pending.count
	pending.newVHosts += boolToInt(own == 0)
	if all >= limit && int64(own) >= quota.ShareOf(quota.TotalFor(int64(limit)), int64(all-own),
		int64(len(names)+pending.newVHosts)) {
		return invalidf("Validation failed\n\ncomponent schedule is limited to %d, and vhost '%s' has used up its share "+
			"with %d; delete a schedule, or raise runtime_parameters.limits.schedule\n", limit, vhost, own)
	}
	if pending.count++; pending.byVHost == nil {
		pending.byVHost = map[string]int{}
	}
	pending.byVHost[vhost]++
	return nil
}
