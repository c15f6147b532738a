package mgmt

import (
	"strings"

	"github.com/leveretmq/leveret/mgmt/diagnose"
	"github.com/leveretmq/leveret/mgmt/metrics"
)

// stateWarningPercent is the part of its share from which a virtual host gets a finding. New MQTT sessions are refused
// from 75%.
const stateWarningPercent = 70

// stateLimitFindings reports the virtual hosts that will soon be refused further state.
func (d *diagnosis) stateLimitFindings() (all []diagnose.Finding) {
	ledger := d.broker.Budgets.Quotas
	for _, u := range ledger.Usages() {
		share := ledger.Share(u.Kind, u.Largest)
		if u.Limit == 0 || !u.Kind.Refuses() || u.LargestUsed*100 < share*stateWarningPercent || u.LargestUsed == 0 {
			continue
		}
		all = append(all, diagnose.New("state_limit", "kind", u.Kind.String(), "description", u.Kind.Title(),
			"bytes", u.LargestUsed, "limit", share, "fix", remedyOrMoreMemory(u.Kind.Remedy())).In(u.Largest))
	}
	return all
}

// remedyOrMoreMemory turns the remedy for a category of memory into the fix of a finding.
func remedyOrMoreMemory(remedy string) string {
	return strings.ToLower(remedy[:1]) + remedy[1:] + " Otherwise raise vm_memory_high_watermark"
}

func (s *Server) memoryCategories(used int64) []metrics.MemoryCategory {
	sources := s.metricsSources()
	return sources.MemoryCategories(used)
}

// largestUser describes the largest category of memory, or returns nil if none is large.
func largestUser(all []metrics.MemoryCategory, used int64) any {
	c, found := metrics.LargestCategory(all, used)
	if !found {
		return nil
	}
	return diagnose.Evidence{"name": c.Name, "bytes": c.Bytes, "description": c.Title,
		"fix": remedyOrMoreMemory(c.Remedy)}
}

// memoryBytes estimates the memory of the time series.
func (s *sampler) memoryBytes() (sum int64) {
	const seriesOverhead, pointBytes = 128, 8 * (vectorLen + 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.series {
		sum += seriesOverhead + int64(cap(t.points))*pointBytes
	}
	return sum
}
