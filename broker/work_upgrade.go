package broker

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/selector"
)

// Work settings are the arguments and policy keys for scheduling, limits, groups, IDs and history; see
// queue.IsWorkKey. Earlier builds stored them without validation and ignored them. Two rules keep
// all nodes of a cluster in agreement about them:
//
//   - They apply only in a definition whose field Work is set, which an earlier build cannot have
//     written. An upgrade therefore changes the behaviour of no queue.
//   - Work is set only if all members support it, and the cluster admits no older node afterwards.

// workSettingsParameter is a hidden global parameter that exists from the first use of a work
// setting. It is never removed, because scheduled messages outlive the setting.
const workSettingsParameter = "internal_work_settings"

// UsesWorkSettings reports whether a queue or policy has ever had a work setting.
func (b *Broker) UsesWorkSettings() bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.meta.GlobalParameters[workSettingsParameter] != nil
}

// workUse describes the work settings of one definition.
type workUse struct {
	key        string // the first work setting, or "" if there is none
	gatedKey   string // another setting, which needs gateProtocol, or ""
	groupIDKey string // a setting with the selector group-id, which needs nativeProtocol, or ""
}

// recordWorkSettings records the first use of the work settings in u. mu must be held.
func (b *Broker) recordWorkSettings(u workUse) (cs []meta.Change) {
	if u.key != "" {
		cs = b.recordFirstUse(workSettingsParameter)
	}
	if u.groupIDKey != "" {
		cs = append(cs, b.recordFirstUse(nativeMessagesParameter)...)
	}
	return cs
}

// recordFirstUse creates the hidden global parameter of a feature, unless it exists. mu must be held.
func (b *Broker) recordFirstUse(parameter string) []meta.Change {
	if b.meta.GlobalParameters[parameter] != nil {
		return nil
	}
	return b.meta.PutGlobalParameter(&meta.GlobalParameter{Name: parameter, Value: []byte("true")})
}

// nodesWithout returns the members that may not support a feature, given its hidden global parameter and
// its protocol version. After the first use there are none, because the cluster refuses them. mu must be held.
func (b *Broker) nodesWithout(parameter string, protocol int) []string {
	if b.opt.MetadataLog == nil || b.meta.GlobalParameters[parameter] != nil {
		return nil
	}
	return b.opt.Cluster.OutdatedNodes(protocol)
}

// OutdatedNodesError means that a work setting was refused because a member may not support it.
type OutdatedNodesError struct {
	Key   string // the argument or policy key
	Nodes []string
}

// Error names the setting and the nodes.
func (e *OutdatedNodesError) Error() string {
	return fmt.Sprintf("'%s' needs all cluster nodes to run a version that supports it; upgrade and start %s",
		e.Key, strings.Join(e.Nodes, ", "))
}

// Unwrap returns the equivalent *Error of kind Invalid.
func (e *OutdatedNodesError) Unwrap() error { return invalidf("%s", e.Error()) }

// checkWorkSupport refuses the work settings in u while a member may not support them. mu must be held.
func (b *Broker) checkWorkSupport(u workUse) error {
	if u.gatedKey != "" && !b.Protocol7.IsOpen() {
		if nodes := b.opt.Cluster.OutdatedNodes(gateProtocol); len(nodes) > 0 {
			return &OutdatedNodesError{u.gatedKey, nodes}
		}
	}
	if u.key == "" {
		return nil
	}
	if nodes := b.nodesWithout(workSettingsParameter, workProtocol); len(nodes) > 0 {
		return &OutdatedNodesError{u.key, nodes}
	}
	if u.groupIDKey == "" {
		return nil
	}
	if nodes := b.nodesWithout(nativeMessagesParameter, nativeProtocol); len(nodes) > 0 {
		return &OutdatedNodesError{u.groupIDKey + ": " + string(selector.GroupID), nodes}
	}
	return nil
}

// workUseOf returns the work settings among the arguments of a queue.
func workUseOf(t message.Table) workUse {
	u := workUse{key: firstWorkArgument(t)}
	if v, _ := t.Get("x-" + queue.KeepDeadLettersKey); v == true {
		u.gatedKey = "x-" + queue.KeepDeadLettersKey
	}
	for _, name := range [...]string{"x-group-by", "x-id-by"} {
		if v, _ := t.Get(name); v == string(selector.GroupID) {
			u.groupIDKey = name
		}
	}
	return u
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

// enableWork sets p.Work if the policy has a work setting, and returns its work settings.
func enableWork(p *meta.Policy) workUse {
	definition, _ := decodeObject(p.Definition)
	u := workUse{key: firstWorkKey(definition)}
	if definition[queue.KeepDeadLettersKey] == true {
		u.gatedKey = queue.KeepDeadLettersKey
	}
	for _, key := range [...]string{"group-by", "id-by"} {
		if definition[key] == string(selector.GroupID) {
			u.groupIDKey = key
		}
	}
	p.Work = u.key != ""
	return u
}

// activeWorkUse returns the work settings of a policy, unless they do not apply.
func activeWorkUse(p meta.Policy) workUse {
	if !p.Work {
		return workUse{}
	}
	return enableWork(&p)
}

// parseStoredArguments is parseArguments for a definition, whose work settings may not apply.
func parseStoredArguments(def *meta.Queue) (queue.Arguments, error) {
	if def.Work || firstWorkArgument(def.Arguments) == "" {
		return parseArguments(def.VHost, def.Name, def.Arguments)
	}
	args, err := parseArguments(def.VHost, def.Name, slices.DeleteFunc(slices.Clone(def.Arguments), isWorkArgument))
	args.Table = def.Arguments // applications redeclare the queue with them
	return args, err
}

// dropIgnoredWorkKeys removes the work settings that an earlier build has stored in a policy.
func (p *policy) dropIgnoredWorkKeys() {
	if !p.def.Work {
		maps.DeleteFunc(p.values, func(key string, _ any) bool { return queue.IsWorkKey(key) })
	}
}

// warnAboutIgnoredWorkSettings logs the queues and policies whose work settings do not apply.
func (b *Broker) warnAboutIgnoredWorkSettings() {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, q := range b.meta.Queues {
		if name := firstWorkArgument(q.Arguments); name != "" && !q.Work {
			b.opt.Logger.Warn("queue argument has no effect, because an earlier build declared the queue; "+
				"use a policy instead", "argument", name, "vhost", q.VHost, "queue", q.Name)
		}
	}
	for _, p := range b.meta.Policies {
		if key := enableWork(new(*p)).key; key != "" && !p.Work {
			b.opt.Logger.Warn("policy key has no effect, because an earlier build stored the policy; "+
				"set the policy again when all nodes are upgraded", "key", key, "vhost", p.VHost, "policy", p.Name)
		}
	}
}

// checkPolicyWork is checkWorkSupport for the imported policy p. A policy that an earlier build has
// stored already stays as it is, so that a node that imports it at startup can be upgraded. mu must
// be held.
func (i *importer) checkPolicyWork(p *meta.Policy) error {
	err := i.b.checkWorkSupport(enableWork(p))
	if old := i.b.meta.Policies[p.PolicyName]; err != nil && old != nil {
		if p.Work = false; meta.Equal(old, p) {
			return nil
		}
	}
	return err
}

// refusePolicy returns err, the reason why an imported policy is invalid. If the policy has a work
// setting, it defers that error, and skips the policy if an earlier build has stored it already.
func (i *importer) refusePolicy(n meta.PolicyName, body json.RawMessage, err error) error {
	fields, _ := decodeObject(body)
	definition, _ := objectOfPairs(fields["definition"]).(map[string]any)
	if firstWorkKey(definition) == "" {
		return err
	}
	priority, _ := wholeNumber(fields["priority"])
	i.checks = append(i.checks, func() error {
		old := i.b.meta.Policies[n]
		if old != nil && !old.Work && bytes.Equal(old.Definition, mustJSON(definition)) && old.Priority == priority &&
			fields["pattern"] == old.Pattern && cmp.Or(fields["apply-to"], "all") == old.ApplyTo {
			return nil
		}
		return err
	})
	return nil
}

// checkQueueWork validates the work settings of an imported queue, unless an earlier build has
// declared that queue and so they do not apply. mu must be held.
func (i *importer) checkQueueWork(def *meta.Queue) error {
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
	return i.b.checkWorkSupport(workUseOf(def.Arguments))
}
