package broker

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/pcre"
	"github.com/leveretmq/leveret/queue"
)

// policyValues holds the decoded JSON fields of a policy before they are validated.
type policyValues struct{ applyTo, definition, pattern, priority any }

// Parse reads a policy from the JSON of the management API or of definitions: an object with
// pattern and definition, and optionally priority and apply-to. Other fields are ignored. Errors
// are of type *Error and kind Invalid, in RabbitMQ's wording.
func (pc *Policies) Parse(n meta.PolicyName, body json.RawMessage) (meta.Policy, error) {
	if err := checkPolicyPatterns(body); err != nil {
		return meta.Policy{}, err
	}
	p, unknown, err := pc.readPolicy(n, body)
	if err == nil && unknown != "" {
		err = invalidf("Validation failed\n\n%s are not recognised policy settings\n", unknown)
	}
	return p, err
}

// readPolicy is like Policies.Parse, but accepts unknown policy keys. It returns them and their values
// as a formatted string.
func (pc *Policies) readPolicy(n meta.PolicyName, body json.RawMessage) (p meta.Policy, unknown string, err error) {
	if err := checkNames(n.Name); err != nil {
		return meta.Policy{}, "", err
	}
	m, ok := decodeObject(body)
	if !ok {
		return meta.Policy{}, "", invalidf("not_json")
	}
	if err := requireKeys(m, "pattern", "definition"); err != nil {
		return meta.Policy{}, "", err
	}
	v := policyValues{applyTo: "all", definition: objectOfPairs(m["definition"]),
		pattern: m["pattern"], priority: int64(0)}
	definition, _ := v.definition.(map[string]any)
	normalizeDefinition(definition)
	if to, ok := m["apply-to"]; ok {
		v.applyTo = to
	}
	if priority, ok := m["priority"]; ok {
		v.priority = priority
	}
	unknown, err = pc.checkPolicy(n, v)
	if err != nil {
		return meta.Policy{}, "", err
	}
	priority, _ := wholeNumber(v.priority)
	return meta.Policy{PolicyName: n, Pattern: v.pattern.(string), ApplyTo: v.applyTo.(string), Priority: priority,
		Definition: mustJSON(v.definition)}, unknown, nil
}

// normalizeDefinition converts the durations and sizes of a policy to their stored form, in place.
func normalizeDefinition(definition map[string]any) {
	for key, value := range definition {
		definition[key] = queue.NormalizeSetting(key, value)
	}
}

// objectOfPairs converts [["key",value],...] to an object. RabbitMQ's CLI tools write the
// definitions of operator policies in this form.
func objectOfPairs(v any) any {
	list, ok := v.([]any)
	if !ok || len(list) == 0 {
		return v
	}
	m := map[string]any{}
	for _, item := range list {
		pair, ok := item.([]any)
		if !ok || len(pair) != 2 || !isString(pair[0]) {
			return v
		}
		m[pair[0].(string)] = pair[1]
	}
	return m
}

// requireKeys refuses an object that lacks one of the keys, in RabbitMQ's wording.
func requireKeys(m map[string]any, keys ...string) error {
	var missing []string
	for _, k := range keys {
		if _, ok := m[k]; !ok {
			missing = append(missing, "{key_missing,"+k+"}")
		}
	}
	if missing == nil {
		return nil
	}
	return invalidf("[%s]", strings.Join(missing, ","))
}

// checkPolicy validates all fields of a policy. Like RabbitMQ, it reports every invalid field, in
// alphabetical order. Unknown policy keys are not an error here; they are returned as a formatted
// string.
func (pc *Policies) checkPolicy(n meta.PolicyName, v policyValues) (unknown string, err error) {
	var problems strings.Builder
	definition, unknown := pc.definitionProblem(n, v.definition)
	for _, text := range []string{pc.applyToProblem(v.applyTo), definition, patternProblem(v.pattern),
		priorityProblem(v.priority)} {
		if text != "" {
			problems.WriteString(text + "\n")
		}
	}
	if problems.Len() == 0 {
		return unknown, nil
	}
	return "", invalidf("Validation failed\n\n%s", problems.String())
}

// applyToProblem describes what is wrong with an apply-to value, or returns "" if it is valid.
func (pc *Policies) applyToProblem(v any) string {
	switch v {
	case "all", "queues", "classic_queues", "quorum_queues", "streams", "exchanges":
		return ""
	}
	text, ok := v.(string)
	if !ok {
		text = erlangTerm(v)
	}
	return fmt.Sprintf("apply-to '%s' unrecognised; should be %s", text, pc.compat.policyTargets)
}

// patternProblem describes what is wrong with a pattern, or returns "" if it is valid.
func patternProblem(v any) string {
	expr, ok := v.(string)
	if !ok {
		return fmt.Sprintf("pattern should be a binary but was %s", erlangTerm(v))
	}
	if _, err := pcre.Compile(expr); err != nil {
		return fmt.Sprintf("pattern should be regular expression but is invalid: %v", err)
	}
	return ""
}

// priorityProblem describes what is wrong with a priority, or returns "" if it is valid.
func priorityProblem(v any) string {
	if _, ok := wholeNumber(v); !ok {
		return fmt.Sprintf("priority should be a number, actually was %s", erlangTerm(v))
	}
	return ""
}

// wholeNumber truncates a number to an integer. It returns false if v is not a number.
func wholeNumber(v any) (int64, bool) {
	switch v := v.(type) {
	case int64:
		return v, true
	case float64:
		return int64(min(max(v, -1<<53), 1<<53)), true
	}
	return 0, false
}

// definitionProblem describes what is wrong with a policy definition, or returns "" if it is valid.
// unknown lists its unknown keys and their values.
func (pc *Policies) definitionProblem(n meta.PolicyName, v any) (problem, unknown string) {
	m, ok := v.(map[string]any)
	if list, empty := v.([]any); empty && len(list) == 0 {
		ok = true
	}
	switch {
	case !ok:
		return fmt.Sprintf("definition must be a dictionary: %s", erlangTerm(v)), ""
	case len(m) == 0:
		return "no policy provided", ""
	}
	var names []string
	for _, name := range slices.Sorted(maps.Keys(m)) {
		k := queue.FindPolicyKey(name)
		if k == nil || n.Operator && !k.Operator || pc.compat.noMirroring && strings.HasPrefix(name, mirrorKeyPrefix) {
			names = append(names, name)
			continue
		}
		if !pc.compat.isValidPolicyValue(k, m[name]) {
			problem = erlangTerm(m[name]) + " " + k.ErrorText
			if err := queue.ExplainSetting(name, m[name]); err != nil {
				problem += fmt.Sprintf("; %s %v", name, err)
			}
			return problem, ""
		}
		if err := queue.CheckName(name, m[name]); err != nil {
			return name + " " + err.Error(), ""
		}
	}
	if err := checkMirrorKeys(m); err != nil && !pc.compat.noMirroring {
		return err.Error(), ""
	}
	if err := queue.CheckWorkPolicy(m); err != nil {
		return err.Error(), ""
	}
	if names == nil {
		return "", ""
	}
	return "", erlangPairs(m, names)
}

// checkSupported refuses a key that a member would not understand. mu must be held.
func (pc *Policies) checkSupported(p *meta.Policy) error {
	values, _ := decodeObject(p.Definition)
	for _, key := range []string{queue.KeyByKey, queue.TaskEventsKey, queue.HistoryBodiesKey} {
		if values[key] != nil {
			return pc.version.refuseNewSetting(key)
		}
	}
	return nil
}

// mirrorKeyPrefix is the prefix of the policy keys for classic queue mirroring.
const mirrorKeyPrefix = "ha-"

// checkMirrorKeys validates the mirroring keys as a group, as RabbitMQ does.
func checkMirrorKeys(m map[string]any) error {
	mode, ok := m["ha-mode"]
	if !ok {
		for name := range m {
			if strings.HasPrefix(name, mirrorKeyPrefix) {
				return errors.New("ha-mode must be specified to specify ha-params, ha-sync-mode or ha-promote-on-shutdown")
			}
		}
		return nil
	}
	size, hasSize := m["ha-sync-batch-size"]
	switch {
	case mode != "all" && mode != "exactly" && mode != "nodes":
		return fmt.Errorf("%s is not a valid ha-mode value", erlangTerm(mode))
	case hasSize && !isPositive(size):
		return fmt.Errorf("ha-sync-batch-size takes an integer greater than 0, %s given", erlangTerm(size))
	}
	always := [2]string{"always", "when-synced"}
	return cmp.Or(checkMirrorParams(mode.(string), m), checkChoice(m, "ha-sync-mode", [2]string{"manual", "automatic"}),
		checkChoice(m, "ha-promote-on-shutdown", always), checkChoice(m, "ha-promote-on-failure", always))
}

func isPositive(v any) bool {
	n, ok := v.(int64)
	return ok && n > 0
}

// checkChoice refuses a key whose value is neither of the two choices.
func checkChoice(m map[string]any, name string, choices [2]string) error {
	if v, ok := m[name]; ok && v != choices[0] && v != choices[1] {
		return fmt.Errorf("%s must be %q or %q, got %s", name, choices[0], choices[1], erlangTerm(v))
	}
	return nil
}

// checkMirrorParams validates ha-params, whose form depends on ha-mode.
func checkMirrorParams(mode string, m map[string]any) error {
	params, given := m["ha-params"]
	text := "none"
	if given {
		text = erlangTerm(params)
	}
	nodes, isList := params.([]any)
	switch {
	case mode == "all" && given:
		return errors.New(`ha-mode="all" does not take parameters`)
	case mode == "exactly" && !isPositive(params):
		return fmt.Errorf(`ha-mode="exactly" takes an integer, %s given`, text)
	case mode == "nodes" && !isList:
		return fmt.Errorf(`ha-mode="nodes" takes a list, %s given`, text)
	case mode == "nodes" && len(nodes) == 0:
		return errors.New(`ha-mode="nodes" list must be non-empty`)
	case mode == "nodes" && slices.ContainsFunc(nodes, func(v any) bool { return !isString(v) }):
		return fmt.Errorf(`ha-mode="nodes" takes a list of strings, %s was not a string`, text)
	}
	return nil
}

// The matching time of a backtracking pattern can double with each character of a name. A policy is
// therefore timed against all existing names before it is set, and again at each startup.

// maxPatternTime limits the total time that a pattern may take for all names. A typical pattern
// with a lookahead takes a third of a second for 100,000 names.
const maxPatternTime = 3 * time.Second

// policyCostChecker times the policies of one operation: a put, an import or a startup.
type policyCostChecker struct {
	pc           *Policies
	names        map[string][]policyTarget         // by virtual host
	extraTargets func(vhost string) []policyTarget // returns the names that an import adds; may be nil
	spent        map[string]time.Duration          // by pattern, because hundreds of virtual hosts may use the same one
}

func (pc *Policies) newPolicyCostChecker() *policyCostChecker {
	return &policyCostChecker{pc: pc, names: map[string][]policyTarget{}, spent: map[string]time.Duration{}}
}

// check refuses a policy whose pattern takes too long to match the names of the queues and
// exchanges. mu must not be held.
func (c *policyCostChecker) check(def *meta.Policy) error {
	p, err := pcre.Compile(def.Pattern)
	if err != nil || !p.Backtracks() { // validation reports compile errors
		return nil
	}
	names, known := c.names[def.VHost]
	if !known {
		names = c.pc.policyTargets(def.VHost)
		if c.extraTargets != nil {
			names = append(names, c.extraTargets(def.VHost)...)
		}
		c.names[def.VHost] = names
	}
	start := c.pc.opt.Clock.Now().Add(-c.spent[def.Pattern])
	defer func() { c.spent[def.Pattern] = c.pc.opt.Clock.Now().Sub(start) }()
	for _, name := range names {
		if !name.isCoveredBy(def.ApplyTo) {
			continue
		}
		if _, timedOut := p.Try(name.name); timedOut || c.pc.opt.Clock.Now().Sub(start) > maxPatternTime {
			return invalidf("Validation failed\n\npattern takes too long to match the name of %s; "+
				"avoid nested quantifiers such as (a+)+\n", name)
		}
	}
	return nil
}

// String describes the target for error messages.
func (t policyTarget) String() string {
	if t.kind == "exchanges" {
		return fmt.Sprintf("exchange '%s'", t.name)
	}
	return fmt.Sprintf("queue '%s'", t.name)
}

// policyTargets returns the queues and exchanges of a virtual host, which need not exist.
func (top *topology) policyTargets(vhost string) (list []policyTarget) {
	top.mu.RLock()
	defer top.mu.RUnlock()
	v := top.vhosts[vhost]
	if v == nil {
		return nil
	}
	list = make([]policyTarget, 0, len(v.queues)+len(v.exchanges))
	for _, q := range v.queues {
		list = append(list, q.target())
	}
	for _, x := range v.exchanges {
		list = append(list, x.target())
	}
	return list
}

// queueTarget returns the policy target of a queue with the given arguments.
func queueTarget(name string, args message.Table) policyTarget {
	kind, _ := args.Get("x-queue-type")
	switch kind {
	case "quorum":
		return policyTarget{name, "quorum_queues"}
	case "stream":
		return policyTarget{name, "streams"}
	}
	return policyTarget{name, "classic_queues"}
}

// loadPolicies compiles the stored policies at startup. A policy whose pattern is too slow is
// disabled, because it would delay every startup.
func (pc *Policies) loadPolicies() {
	checker := pc.newPolicyCostChecker()
	for n := range pc.meta.VHosts {
		checker.names[n] = nil
	}
	for n, q := range pc.meta.Queues {
		checker.names[n.VHost] = append(checker.names[n.VHost], queueTarget(n.Name, q.Arguments))
	}
	for n := range pc.meta.Exchanges {
		checker.names[n.VHost] = append(checker.names[n.VHost], policyTarget{n.Name, "exchanges"})
	}
	for n, def := range pc.meta.Policies {
		p := pc.compilePolicy(def)
		p.author = pc.authorOf(p)
		if err := checker.check(def); err != nil {
			_, why, _ := strings.Cut(strings.TrimSpace(err.Error()), "\n\n")
			pc.opt.Logger.Error("policy disabled: "+why, "vhost", n.VHost, "policy", n.Name)
			p.pattern = nil
		}
		v := pc.vhosts[n.VHost]
		v.policies, _ = v.policies.withPolicy(n, p)
		v.noteEventPolicies(nil, p)
	}
}
