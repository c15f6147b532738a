package queue

import (
	"cmp"
	"sync"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// draft collects the values of a queue's arguments, or those of a policy on top of them. The parts that Settings holds
// behind a shared pointer have fields of their own until finish.
type draft struct {
	Arguments
	readsPolicy bool

	hasWork         bool
	work            WorkSettings
	rate, groupRate Rate // a period belongs to the count beside it, so a rate is merged as a whole

	compacts   bool
	compaction stream.CompactionPolicy
}

// A draft escapes through setting.set, and would otherwise cost each declaration an allocation.
var drafts = sync.Pool{New: func() any { return new(draft) }}

// newDraft returns a draft that starts from a. The caller must call finish.
func newDraft(a *Arguments) *draft {
	s := drafts.Get().(*draft)
	s.Arguments, s.compaction = *a, defaultCompaction
	if a.Work != nil {
		s.work = *a.Work
	}
	return s
}

func (s *draft) apply(k *setting, v value) {
	s.hasWork = s.hasWork || k.part == workPart
	k.set(s, v)
}

// finish returns the result and releases s.
func (s *draft) finish() Arguments {
	a := s.Arguments
	if s.hasWork {
		s.work.Rate = s.work.Rate.stricter(s.rate.withPeriod())
		s.work.GroupRate = s.work.GroupRate.stricter(s.groupRate.withPeriod())
		a.Work = new(s.work)
	}
	if s.compacts {
		a.Compaction = new(s.compaction)
	}
	*s = draft{}
	drafts.Put(s)
	return a
}

// readArguments extracts the Arguments from a validated table.
func readArguments(t message.Table) Arguments {
	s := newDraft(&Arguments{Type: "classic", Table: t, Settings: Settings{Topic: topicconfig.RulesOf(t)}})
	for _, k := range settingsIn(t, make([]*setting, 0, usualArguments)) {
		if v, ok := k.given(t); ok && k.set != nil {
			s.apply(k, v)
		}
	}
	return s.finish()
}

// WithPolicy returns the effective settings of a queue that has arguments a and the given policy
// definition. It ignores invalid values.
func (a *Arguments) WithPolicy(policy map[string]any) Settings {
	if len(policy) == 0 {
		return a.Settings
	}
	s := newDraft(a)
	if a.Type == "stream" { // a.Compaction lacks these arguments if only the policy turns compaction on
		for _, k := range settingsIn(a.Table, make([]*setting, 0, usualArguments)) {
			if v, ok := k.given(a.Table); ok && k.part == compactionPart {
				s.apply(k, v)
			}
		}
	}
	s.readsPolicy = true
	for name, raw := range policy {
		key := FindPolicyKey(name)
		if key == nil || !key.ChangesSettings() || !key.Valid(raw) {
			continue
		}
		k := key.setting
		if v := k.value.read(raw); k.policyWins(a.Table, v) && (k.part == 0 || k.appliesTo(a.Type)) {
			s.apply(k, v)
		}
	}
	s.extendArchive(policy)
	return s.finish().Settings
}

// policyWins reports whether a policy's value v applies to a queue with the arguments t.
func (k *setting) policyWins(t message.Table, v value) bool {
	argument, given := k.given(t)
	return !given || k.merge == setCombines || k.merge == lowerWins && LowerLimit(argument.number, v.number) == v.number
}

// LowerLimit returns the stricter of two limits. A negative value means no limit.
func LowerLimit(a, b int64) int64 {
	if a < 0 || b < 0 {
		return max(a, b)
	}
	return min(a, b)
}

// lowerPositive returns the stricter of two limits. 0 means no limit.
func lowerPositive[T ~int64](a, b T) T { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// setMaxAge keeps the lower age. A Kafka topic also remembers the policy's.
func setMaxAge(s *draft, v value) {
	s.MaxAge = lowerPositive(s.MaxAge, v.duration)
	if s.readsPolicy && s.Topic != nil {
		s.Topic = new(*s.Topic)
		s.Topic.PolicyAge = v.duration
	}
}

// setDedupHeader lets a policy choose the header unless the argument names one; see Deduplication.scope.
func setDedupHeader(s *draft, v value) {
	switch name := dedupName(v.text); {
	case !s.readsPolicy:
		s.Dedup.Header = name
	case s.Dedup.Header == "" && name != dedupHeader:
		s.Dedup.Header, s.Dedup.scope = name, fingerprint(name)
	}
}
