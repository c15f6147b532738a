package broker

import (
	"cmp"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
)

// PolicyPreview describes the effect that a policy would have if it were set now.
type PolicyPreview struct {
	Queues, Exchanges int      // how many the policy would apply to
	Names             []string // the first of their names
	Replaced          []ReplacedPolicy
}

// ReplacedPolicy is a policy that would stop applying to Count queues and exchanges.
type ReplacedPolicy struct {
	Name     string
	Priority int64
	Count    int
}

// maxPreviewNames limits the length of PolicyPreview.Names.
const maxPreviewNames = 20

// Preview returns the effect that a policy would have. A policy without a definition is
// assumed to be valid for every queue type.
func (pc *Policies) Preview(def *meta.Policy) (v PolicyPreview, err error) {
	for _, problem := range []string{pc.applyToProblem(def.ApplyTo), patternProblem(def.Pattern)} {
		if problem != "" {
			return v, invalidf("Validation failed\n\n%s\n", problem)
		}
	}
	if err := pc.newPolicyCostChecker().check(def); err != nil {
		return v, err
	}
	pc.mu.RLock()
	vh := pc.vhosts[def.VHost]
	if vh == nil {
		pc.mu.RUnlock()
		return v, vhostNotFound(def.VHost)
	}
	current := vh.policies
	pc.mu.RUnlock()
	enableWork(def)
	p := pc.compilePolicy(def)
	proposed, _ := current.withPolicy(def.PolicyName, p)
	all := pc.policyTargets(def.VHost)
	slices.SortFunc(all, func(x, y policyTarget) int {
		return cmp.Or(strings.Compare(x.name, y.name), strings.Compare(x.kind, y.kind))
	})
	lost := map[*policy]int{}
	for _, t := range all { // mu is not held, because patterns may be slow to match
		if firstMatch(proposed.ordinary, t) == p {
			v.add(t)
			if old := firstMatch(current.ordinary, t); old != nil && old.def.Name != def.Name {
				lost[old]++
			}
		}
	}
	for old, n := range lost {
		v.Replaced = append(v.Replaced, ReplacedPolicy{old.def.Name, old.def.Priority, n})
	}
	slices.SortFunc(v.Replaced, func(x, y ReplacedPolicy) int { return strings.Compare(x.Name, y.Name) })
	return v, nil
}

func (v *PolicyPreview) add(t policyTarget) {
	if t.kind == "exchanges" {
		v.Exchanges++
	} else {
		v.Queues++
	}
	if len(v.Names) < maxPreviewNames {
		v.Names = append(v.Names, t.name)
	}
}
