package broker

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/selector"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// newFeatures connects the table of cluster features to the metadata and the cluster.
func newFeatures(top *topology, opt *Options, updates *updater) *feature.Set {
	o := feature.Options{Meta: top.meta, ReadLock: top.mu.RLocker(), Update: updates.applyChange,
		HasStateQueues: func() bool { return len(top.stateQueues()) > 0 }}
	if opt.MetadataLog != nil {
		o.OnCommit = updates.onCommit
	}
	if opt.Cluster != nil {
		o.OutdatedNodes = func(protocol int) []string { return opt.Cluster.OutdatedNodes(protocol) }
	}
	return feature.NewSet(o)
}

// featureUse is a queue argument or policy key that needs a cluster feature.
type featureUse struct {
	key   string
	needs *feature.Feature
}

// featureUses lists those of one definition.
type featureUses []featureUse

// gatedSettings lists the policy keys, and thereby their queue arguments, that a released node does not know. A row
// makes declares, policies and imports check the feature, and lets a node start whose queue has an invalid value from
// such a release. The feature may be recorded or gated. The work settings have their own rules; see below.
var gatedSettings = []featureUse{ // read-only
	{queue.KeepDeadLettersKey, feature.KeptDeadLetters},
	{queue.TimeHistogramsKey, feature.TimeHistograms},
	{queue.CompactionKey, feature.Compaction},
	{queue.CompactionDirtyPercentKey, feature.Compaction},
	{queue.CompactionMaxLagKey, feature.Compaction},
	{queue.CompactionMinLagKey, feature.Compaction},
	{queue.TombstoneRetentionKey, feature.Compaction},
	{queue.PlacementTagKey, feature.Zones},
}

// usesOf returns the features that a queue or policy needs. workKey is its first work setting, or "". value
// returns a setting by its name, which is prefix and the policy key.
func usesOf(workKey, prefix string, value func(name string) any) (uses featureUses) {
	for _, s := range gatedSettings {
		if v := value(prefix + s.key); v != nil && v != false {
			uses = append(uses, featureUse{prefix + s.key, s.needs})
		}
	}
	if workKey == "" {
		return uses
	}
	uses = append(uses, featureUse{workKey, feature.WorkSettings})
	for _, name := range [...]string{prefix + "id-by", prefix + "group-by"} {
		if value(name) == string(selector.GroupID) {
			uses = append(uses, featureUse{name + ": " + string(selector.GroupID), feature.NativeMessages})
		}
	}
	return uses
}

// argumentUses returns the features that the arguments of a queue need.
func argumentUses(t message.Table) featureUses {
	uses := usesOf(firstWorkArgument(t), "x-", func(name string) any {
		v, _ := t.Get(name)
		return v
	})
	if _, given := t.Get(topicconfig.Argument); given { // no policy key corresponds to it
		uses = append(uses, featureUse{topicconfig.Argument, feature.TopicConfig})
	}
	return uses
}

// check refuses the settings while a member may not support them. Broker.mu must be held.
func (uses featureUses) check(s *feature.Set) error {
	for _, u := range uses {
		if nodes := s.OutdatedLocked(u.needs); len(nodes) > 0 {
			return &OutdatedNodesError{u.key, nodes}
		}
	}
	return nil
}

// record records the features in the change that stores their definition. Broker.mu must be held.
func (uses featureUses) record(s *feature.Set) (cs []meta.Change) {
	for _, u := range uses {
		cs = append(cs, s.RecordLocked(u.needs)...)
	}
	return cs
}

// OutdatedNodesError means that a setting was refused because a member may not support it.
type OutdatedNodesError struct {
	Key   string // the argument or policy key
	Nodes []string
}

// Error names the setting and the nodes.
func (e *OutdatedNodesError) Error() string { return feature.Refusal("'"+e.Key+"'", e.Nodes) }

// Unwrap returns the equivalent *Error of kind Invalid.
func (e *OutdatedNodesError) Unwrap() error { return invalidf("%s", e.Error()) }

// Work settings are the arguments and policy keys for scheduling, limits, groups, IDs and history; see
// queue.IsWorkKey. Earlier builds stored them without validation and ignored them. Two rules keep
// all nodes of a cluster in agreement about them:
//
//   - They apply only in a definition whose field Work is set, which an earlier build cannot have
//     written. An upgrade therefore changes the behaviour of no queue.
//   - Work is set only if all members support it, and the cluster admits no older node afterwards.
//
// The same holds for compaction and the field Compacts, and for the deduplication keys of a policy and its field
// Deduplicates. Those keys are no gatedSettings, because released nodes know their arguments.

const compactionArgument = "x-" + queue.CompactionKey

// enableArguments sets the fields Work and Compacts of a new queue.
func enableArguments(def *meta.Queue) {
	v, _ := def.Arguments.Get(compactionArgument)
	def.Work, def.Compacts = firstWorkArgument(def.Arguments) != "", v == true
}

// ignoresCompaction reports whether an earlier build has stored the argument that turns on compaction. No such build
// has configured a topic.
func ignoresCompaction(def *meta.Queue) bool {
	v, _ := def.Arguments.Get(compactionArgument)
	_, isTopic := def.Arguments.Get(topicconfig.Argument)
	return v == true && !def.Compacts && !isTopic
}

// withoutIgnoredCompaction returns the arguments from which those of a changed or added partition derive.
func withoutIgnoredCompaction(def *meta.Queue) message.Table {
	if !ignoresCompaction(def) {
		return def.Arguments
	}
	return slices.DeleteFunc(slices.Clone(def.Arguments), func(f message.Field) bool {
		return f.Name == compactionArgument
	})
}

func isWorkArgument(f message.Field) bool {
	key, ok := strings.CutPrefix(f.Name, "x-")
	return ok && queue.IsWorkKey(key)
}

// firstWorkArgument returns the name of the first work setting in t, or "".
func firstWorkArgument(t message.Table) string {
	if i := slices.IndexFunc(t, isWorkArgument); i >= 0 {
		return t[i].Name
	}
	return ""
}

// firstWorkKey returns the alphabetically first work setting of a policy definition, or "".
func firstWorkKey(definition map[string]any) (first string) {
	for key := range definition {
		if queue.IsWorkKey(key) && (first == "" || key < first) {
			first = key
		}
	}
	return first
}

// firstDedupKey returns a key of a policy definition that needs the field Deduplicates, or "".
func firstDedupKey(definition map[string]any) string {
	for _, key := range [...]string{queue.DedupTTLKey, queue.DedupHeaderKey} {
		if _, ok := definition[key]; ok {
			return key
		}
	}
	return ""
}

// enableWork sets the fields Work, Compacts and Deduplicates of a new policy, and returns the features that it needs.
func enableWork(p *meta.Policy) featureUses {
	definition, _ := decodeObject(p.Definition)
	p.Work, p.Compacts = firstWorkKey(definition) != "", definition[queue.CompactionKey] == true
	p.Deduplicates = !p.Operator && firstDedupKey(definition) != ""
	return policyUses(*p)
}

// policyUses returns the features that a policy needs, without those of work settings that do not apply.
func policyUses(p meta.Policy) featureUses {
	definition, _ := decodeObject(p.Definition)
	key := ""
	if p.Work {
		key = firstWorkKey(definition)
	} else {
		delete(definition, queue.TimeHistogramsKey)
	}
	if !p.Compacts {
		delete(definition, queue.CompactionKey)
	}
	uses := usesOf(key, "", func(name string) any { return definition[name] })
	if p.Deduplicates {
		uses = append(uses, featureUse{firstDedupKey(definition), feature.DedupPolicies})
	}
	return uses
}

// parseStoredArguments is parseArguments for a definition, whose work settings may not apply.
func parseStoredArguments(def *meta.Queue) (queue.Arguments, error) {
	applied := def.Arguments
	ignoresWork := !def.Work && firstWorkArgument(applied) != ""
	if ignoresWork {
		applied = slices.DeleteFunc(slices.Clone(applied), isWorkArgument)
	}
	args, err := parseArguments(def.VHost, def.Name, applied)
	if ignoresWork {
		args.Table = def.Arguments // applications redeclare the queue with them
	}
	if ignoresCompaction(def) {
		args.Compaction = nil
	}
	return args, err
}

// dropIgnoredWorkKeys removes the work settings that an earlier build has stored in a policy.
func (p *policy) dropIgnoredWorkKeys() {
	if !p.def.Work {
		maps.DeleteFunc(p.values, func(key string, _ any) bool { return queue.IsWorkKey(key) })
	}
	if !p.def.Compacts && p.values[queue.CompactionKey] == true {
		delete(p.values, queue.CompactionKey)
	}
	if !p.def.Deduplicates {
		delete(p.values, queue.DedupHeaderKey)
		delete(p.values, queue.DedupTTLKey)
	}
}

// warnAboutIgnoredWorkSettings logs the queues and policies whose work settings do not apply.
func (b *Broker) warnAboutIgnoredWorkSettings() {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, q := range b.meta.Queues {
		name := firstWorkArgument(q.Arguments)
		if ignoresCompaction(q) {
			name = compactionArgument
		} else if q.Work {
			continue
		}
		if name != "" {
			b.opt.Logger.Warn("queue argument has no effect, because an earlier build declared the queue; "+
				"use a policy instead", "argument", name, "vhost", q.VHost, "queue", q.Name)
		}
	}
	for _, p := range b.meta.Policies {
		definition, _ := decodeObject(p.Definition)
		key := firstWorkKey(definition)
		if definition[queue.CompactionKey] == true && !p.Compacts {
			key = queue.CompactionKey
		} else if dedup := firstDedupKey(definition); dedup != "" && !p.Deduplicates && !p.Operator {
			key = dedup
		} else if p.Work {
			continue
		}
		if key != "" {
			b.opt.Logger.Warn("policy key has no effect, because an earlier build stored the policy; "+
				"set the policy again when all nodes are upgraded", "key", key, "vhost", p.VHost, "policy", p.Name)
		}
	}
}

// checkPolicyWork checks the features of the imported policy p. A policy that an earlier build has
// stored already stays as it is, so that a node that imports it at startup can be upgraded, and
// does not start to compact or deduplicate. mu must be held.
func (i *importer) checkPolicyWork(p *meta.Policy) error {
	err := enableWork(p).check(i.b.Features)
	if old := i.b.meta.Policies[p.PolicyName]; old != nil && (err != nil || p.Compacts || p.Deduplicates) {
		renewed := *old
		definition, _ := decodeObject(old.Definition)
		normalizeDefinition(definition) // a build that does not know a key stores its "1h" as text
		renewed.Definition = mustJSON(definition)
		if enableWork(&renewed); meta.Equal(p, &renewed) {
			*p = *old
			return nil
		}
	}
	return err
}

// refusePolicy returns err, the reason why an imported policy is invalid. If the policy has a work or
// deduplication setting, it defers that error, and skips the policy if an earlier build has stored it already.
func (i *importer) refusePolicy(n meta.PolicyName, body json.RawMessage, err error) error {
	fields, _ := decodeObject(body)
	definition, _ := objectOfPairs(fields["definition"]).(map[string]any)
	if firstWorkKey(definition) == "" && firstDedupKey(definition) == "" {
		return err
	}
	priority, _ := wholeNumber(fields["priority"])
	i.checks = append(i.checks, func() error {
		old := i.b.meta.Policies[n]
		if old != nil && bytes.Equal(old.Definition, mustJSON(definition)) && old.Priority == priority &&
			fields["pattern"] == old.Pattern && cmp.Or(fields["apply-to"], "all") == old.ApplyTo {
			return nil
		}
		return err
	})
	return nil
}

// checkQueueFeatures validates the work settings and gatedSettings of an imported queue, unless an earlier
// build has declared that queue. mu must be held.
func (i *importer) checkQueueFeatures(def *meta.Queue) error {
	old := i.b.meta.Queues[meta.Name{VHost: def.VHost, Name: def.Name}]
	if old != nil && !old.Work && firstWorkArgument(old.Arguments) != "" {
		return nil
	}
	if _, err := parseStoredArguments(def); err != nil {
		return invalidf("%s", errorText(err))
	}
	if old != nil {
		return nil
	}
	for _, s := range gatedSettings {
		if err := checkExtension(def.VHost, def.Name, def.Arguments, "x-"+s.key); err != nil {
			return invalidf("%s", errorText(err))
		}
	}
	return argumentUses(def.Arguments).check(i.b.Features)
}
