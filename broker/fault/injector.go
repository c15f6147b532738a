package fault

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// Injector holds the fault rules of one node. It is safe for concurrent use.
type Injector struct {
	timers clocks.Clock // the broker's, so advancing it ends the actions
	log    *slog.Logger
	hits   map[Action]*atomic.Uint64 // has a fixed set of keys

	mu   sync.Mutex // guards sets
	sets map[string]*Set
}

// NewInjector returns an Injector without rules.
func NewInjector(timers clocks.Clock, log *slog.Logger) *Injector {
	in := &Injector{timers: timers, log: log, hits: map[Action]*atomic.Uint64{}, sets: map[string]*Set{}}
	for _, actions := range actionsByEvent {
		for _, a := range actions {
			in.hits[a] = new(atomic.Uint64)
		}
	}
	return in
}

// VHost returns the rules of a virtual host, which must exist.
func (in *Injector) VHost(name string) *Set {
	in.mu.Lock()
	defer in.mu.Unlock()
	s := in.sets[name]
	if s == nil {
		s = &Set{injector: in, vhost: name, waits: map[*wait]bool{}}
		in.sets[name] = s
	}
	return s
}

// DeleteVHost forgets the rules of a deleted virtual host.
func (in *Injector) DeleteVHost(name string) {
	in.mu.Lock()
	defer in.mu.Unlock()
	delete(in.sets, name)
}

func (in *Injector) count(a Action) { in.hits[a].Add(1) }

// Hits returns how often each action has been injected since the node started.
func (in *Injector) Hits() map[Action]uint64 {
	all := make(map[Action]uint64, len(in.hits))
	for a, n := range in.hits {
		all[a] = n.Load()
	}
	return all
}

// Set holds the rules of one virtual host. It is safe for concurrent use. On may be called with any lock
// held, because the Set calls back only after it has released its mutex.
type Set struct {
	injector   *Injector
	vhost      string
	hasRules   atomic.Bool
	headerHits atomic.Int64

	mu    sync.Mutex     // guards the following fields and the state of the rules
	rules []*activeRule  // sorted by name
	waits map[*wait]bool // the actions whose duration is running
}

// Status describes a rule and its counters on this node.
type Status struct {
	Name    string
	Value   []byte // the JSON of the runtime parameter
	Matches int64  // events that the rule has matched, including the skipped ones
	Hits    int64  // events that got the rule's action
	// Err says why the rule is invalid and has no effect. A node of another version can store such a rule.
	Err error
}

type activeRule struct {
	Rule
	Status
	removed bool
}

// Put adds or replaces a rule, and starts its counters at zero.
func (s *Set) Put(name string, value []byte) {
	r := &activeRule{Status: Status{Name: name, Value: value}}
	r.Rule, r.Err = ParseRule(value) // the zero Rule applies to no event
	s.replace(name, r)
}

// Delete removes a rule.
func (s *Set) Delete(name string) { s.replace(name, nil) }

// replace removes the rule with this name, ends its running actions, and adds r unless it is nil.
func (s *Set) replace(name string, r *activeRule) {
	s.mu.Lock()
	i, found := slices.BinarySearchFunc(s.rules, name, func(r *activeRule, name string) int {
		return strings.Compare(r.Name, name)
	})
	if found {
		s.rules[i].removed = true
		s.rules = slices.Delete(s.rules, i, i+1)
	}
	if r != nil {
		s.rules = slices.Insert(s.rules, i, r)
	}
	s.hasRules.Store(len(s.rules) > 0)
	ended := s.stopWaitsLocked(func(w *wait) bool { return w.rule != nil && w.rule.removed })
	s.mu.Unlock()
	for _, w := range ended {
		w.end()
	}
}

// Status returns the rules sorted by name, and the number of faults that the header x-fault has caused.
func (s *Set) Status() (rules []Status, headerHits int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.rules {
		rules = append(rules, r.Status)
	}
	return rules, s.headerHits.Load()
}

// On counts an event and returns its fault, or nil. Every matching rule counts the event, so that the
// meaning of a rule's skip does not depend on other rules. The first rule by name that is due gets the hit.
func (s *Set) On(e Event, subject string) *Hit {
	if !s.hasRules.Load() {
		return nil
	}
	var hit *Hit
	var first bool
	s.mu.Lock()
	for _, r := range s.rules {
		if !r.appliesTo(e) || !r.pattern.MatchString(subject) {
			continue
		}
		if r.Matches++; hit == nil && r.Matches > r.Skip && (r.Times == 0 || r.Hits < r.Times) {
			r.Hits++
			hit, first = &Hit{Action: r.Do, Duration: r.Duration, set: s, rule: r}, r.Hits == 1
		}
	}
	s.mu.Unlock()
	if hit != nil {
		s.injector.count(hit.Action)
	}
	if first {
		s.injector.log.Info("injecting a fault; further hits of this rule are counted but not logged",
			"vhost", s.vhost, "rule", hit.rule.Name, "action", string(hit.Action), "subject", subject)
	}
	return hit
}

// Hit is the decision to inject one fault.
type Hit struct {
	Action   Action
	Duration time.Duration

	set  *Set
	rule *activeRule // nil if the header x-fault is the cause
}

// String names the cause, for reply texts and the log.
func (h *Hit) String() string {
	if h.rule == nil {
		return "header " + actionHeader
	}
	return fmt.Sprintf("fault rule '%s'", h.rule.Name)
}

// wait is an action whose duration is running. Only the goroutine that removes it from Set.waits may call end.
type wait struct {
	rule      *activeRule
	owner     any
	end       func()
	stopTimer func() bool
}

// After calls end once the hit's duration has passed, or earlier if its rule is deleted or set again, so that
// a test leaves no blocked connection behind. end runs on any goroutine, possibly before After returns, and
// must not block. owner identifies the call for Set.Cancel.
func (h *Hit) After(owner any, end func()) {
	s, w := h.set, &wait{rule: h.rule, owner: owner, end: end}
	s.mu.Lock()
	if h.Duration == 0 || h.rule != nil && h.rule.removed {
		s.mu.Unlock()
		end()
		return
	}
	defer s.mu.Unlock()
	s.waits[w] = true
	w.stopTimer = s.injector.timers.AfterFunc(h.Duration, func() {
		s.mu.Lock()
		running := s.waits[w]
		delete(s.waits, w)
		s.mu.Unlock()
		if running {
			end()
		}
	})
}

// Cancel stops the timers that Hit.After has started for owner, without calling their functions.
func (s *Set) Cancel(owner any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopWaitsLocked(func(w *wait) bool { return w.owner == owner })
}

// stopWaitsLocked removes and returns the selected waits.
func (s *Set) stopWaitsLocked(selected func(*wait) bool) (stopped []*wait) {
	maps.DeleteFunc(s.waits, func(w *wait, _ bool) bool {
		if !selected(w) {
			return false
		}
		w.stopTimer()
		stopped = append(stopped, w)
		return true
	})
	return stopped
}
