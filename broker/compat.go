package broker

import (
	"fmt"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// Compat is a compatibility level. It collects the differences between the supported RabbitMQ
// versions, so that other code does not compare version numbers.
type Compat struct {
	name            string
	reportedVersion string // the version that is reported to clients
	defaults        Defaults
	// If unknownTypeClosesConnection is set, an unknown exchange type closes the connection with
	// 503. Later versions close the channel with 406.
	unknownTypeClosesConnection bool
	// If reportsLeveretVersion is set, the server properties include leveret_version. At 3.10 they
	// have exactly RabbitMQ's fields.
	reportsLeveretVersion bool
	// If allowsAnonymous is set, clients may log in with the SASL mechanism ANONYMOUS.
	allowsAnonymous bool
	// policyTargets lists the valid values in the error for an invalid apply-to.
	policyTargets string
	// If noMirroring is set, policies cannot have ha-* keys, because classic queue mirroring was
	// removed.
	noMirroring bool
	// If strictDeliveryMode is set, a delivery mode other than 1 or 2 is refused.
	strictDeliveryMode bool
	// If namesPermission is set, an access error names the missing permission.
	namesPermission   bool
	reportsExcessBody bool // see Compat.ReportsExcessBody
	// If passiveNeedsPermission is set, a passive declare needs one of the three permissions.
	passiveNeedsPermission bool
	lookupNeedsPermission  bool // see Session.CheckLookupAccess
	// If repliesRouted is set, a direct reply counts as routed even if its channel has closed, and
	// a reply-to name cannot be bound to an exchange.
	repliesRouted bool
	deaths        deathRules
	quorum        quorumRules
	rules         queue.Rules
	// If classicLocator is set, classic queues accept x-queue-leader-locator like the other types.
	classicLocator bool
	denied         []string // Options.DeniedFeatures
}

// deathRules controls the headers of dead letters.
type deathRules struct {
	lastDeathHeaders bool // add x-last-death-* headers as well as x-first-death-*
	// If dropsPublisherHeaders is set, death headers that the publisher has set are discarded when
	// the message is first dead-lettered. They stay until then.
	dropsPublisherHeaders bool
	// If keepsCC is set, a dead letter with a dead-letter routing key keeps its CC header, although
	// the header no longer routes it.
	keepsCC bool
}

// quorumRules controls the behaviour of quorum queues.
type quorumRules struct {
	deliveryLimit int64 // default of x-delivery-limit; 0 means no limit
	// maxPriority is the highest message priority, or 0 if priorities are not supported.
	// defaultPriority applies to messages without a priority.
	maxPriority, defaultPriority uint8
	// If cancelsOnTimeout is set, a consumer that exceeds the consumer timeout is cancelled, and
	// its channel stays open. Classic queues then have no consumer timeout unless the queue or the
	// consumer sets one.
	cancelsOnTimeout bool
}

// apply sets the level's defaults in the options of a new queue.
func (r *quorumRules) apply(o *queue.Options) {
	if o.Arguments.Type != "quorum" {
		if r.cancelsOnTimeout {
			o.ConsumerTimeout = 0
		}
		return
	}
	// MQTT resends a message after every reconnect, however many (MQTT-4.4.0-1).
	if !IsMQTTSession(o.Name) && !strings.HasPrefix(o.Name, MQTTSharePrefix) {
		o.DeliveryLimit = r.deliveryLimit
	}
	o.Arguments.MaxPriority, o.DefaultPriority = r.maxPriority, r.defaultPriority
}

// isValidPolicyValue reports whether a policy may set the key to v. A delivery limit of -1, which
// means no limit, was introduced in RabbitMQ 4. Level 3.13 accepts it too, so that definitions from
// later versions can be imported.
func (c *Compat) isValidPolicyValue(k *queue.PolicyKey, v any) bool {
	if n, ok := v.(int64); ok && n < 0 && k.Name == "delivery-limit" && c.name == "3.10" {
		return false
	}
	return k.Valid(v)
}

// queueTypesFor returns the queue types that accept the key in a policy with the given values. A
// delivery limit also applies to classic queues if the policy delays redeliveries, because delayed
// redeliveries are counted.
func (c *Compat) queueTypesFor(k *queue.PolicyKey, values map[string]any) int {
	_, retries := values["delayed-retry-min"]
	if retries && k.Name == "delivery-limit" || c.classicLocator && "x-"+k.Name == leaderLocatorArg {
		return k.Types | queue.Classic
	}
	return k.Types
}

// refusalPrefix returns the start of an access error: the permission's name and a space, or "" at a
// level that does not name it.
func (c *Compat) refusalPrefix(r Access) string {
	if !c.namesPermission {
		return ""
	}
	return r.String() + " "
}

// leaderLocatorArg selects the cluster node on which a queue starts. It has no effect on a
// standalone node.
const leaderLocatorArg = "x-queue-leader-locator"

// checkQueueArguments refuses the arguments of a new queue that parseArguments accepts but this
// level does not.
func (c *Compat) checkQueueArguments(vhost, name string, t message.Table) error {
	kind, _ := t.Get("x-queue-type")
	if v, given := t.Get("x-stream-filter-size-bytes"); given && kind == "stream" && c.rules != queue.Rules310 {
		if n, ok := message.Int(v); !ok || n < 16 || n > 255 {
			return message.Errorf(message.PreconditionFailed, "Invalid value for x-stream-filter-size-bytes")
		}
	}
	if err := queue.CheckNames(vhost, name, t); err != nil {
		return err
	}
	if c.rules == queue.Rules43 && kind == "quorum" {
		return queue.CheckTimeout(vhost, name, t)
	}
	if c.classicLocator || len(withoutField(withoutField(t, leaderLocatorArg), queueModeArg)) == len(t) {
		return nil
	}
	_, err := queue.ParseArguments(vhost, name, t)
	return err
}

// queueModeArg has no effect on a classic queue. Since RabbitMQ 4.0 it may have any value.
const queueModeArg = "x-queue-mode"

// parseArguments parses the arguments of a queue that may have been declared at another
// compatibility level. It therefore accepts a leader locator and any queue mode on a classic queue.
func parseArguments(vhost, name string, t message.Table) (queue.Arguments, error) {
	locator, given := t.Get(leaderLocatorArg)
	_, mode := t.Get(queueModeArg)
	if kind, typed := t.Get("x-queue-type"); !given && !mode || typed && kind != "classic" {
		return queue.ParseArguments(vhost, name, t)
	}
	if given {
		locatorOnly := message.Table{{Name: "x-queue-type", Value: "quorum"}, {Name: leaderLocatorArg, Value: locator}}
		if _, err := queue.ParseArguments(vhost, name, locatorOnly); err != nil {
			return queue.Arguments{}, err
		}
	}
	a, err := queue.ParseArguments(vhost, name, withoutField(withoutField(t, leaderLocatorArg), queueModeArg))
	a.Table = t
	return a, err
}

// Defaults holds the default limits that differ between RabbitMQ versions.
type Defaults struct {
	MaxMessageSize  uint64  // limit for one body, in bytes
	MemoryWatermark float64 // fraction of the memory that may be used
}

// CompatibilityDefaults returns the default limits of a compatibility level, which is named as in
// Options.Compatibility.
func CompatibilityDefaults(compatibility string) (Defaults, error) {
	l, err := parseCompatLevel(compatibility)
	return l.defaults, err
}

// Defaults returns the default limits of the broker's compatibility level.
func (c *Compat) Defaults() Defaults { return c.defaults }

// AllowsAMQP08 reports whether clients may use AMQP 0-8, which RabbitMQ 4 has removed.
func (c *Compat) AllowsAMQP08() bool { return c.name != "4.3" }

// AllowsAnonymous reports whether clients may log in with the SASL mechanism ANONYMOUS.
func (c *Compat) AllowsAnonymous() bool { return c.allowsAnonymous }

// ReportsExcessBody reports whether a body that is longer than announced has its own error, instead
// of being treated as an unexpected frame.
func (c *Compat) ReportsExcessBody() bool { return c.reportsExcessBody }

// RequeuesInTagOrder reports whether the consumers of a closed channel requeue their unacknowledged
// messages in the order of their consumer tags. Otherwise they do so in the order in which they
// were created.
func (c *Compat) RequeuesInTagOrder() bool { return c.rules != queue.Rules43 }

// CancelsTimedOutConsumers reports whether a consumer that exceeds the consumer timeout is
// cancelled. Otherwise its channel is closed.
func (c *Compat) CancelsTimedOutConsumers() bool { return c.quorum.cancelsOnTimeout }

// checkDeprecated refuses a deprecated feature that is listed in Options.DeniedFeatures, with
// RabbitMQ's error 541.
func (c *Compat) checkDeprecated(feature string) error {
	if c.PermitsDeprecated(feature) {
		return nil
	}
	return message.Errorf(message.InternalError, "Feature `%s` is deprecated and not permitted", feature)
}

// PermitsDeprecated reports whether clients may still use a deprecated feature.
func (c *Compat) PermitsDeprecated(feature string) bool {
	return !slices.Contains(c.denied, feature)
}

// GlobalQos reports whether basic.qos with the global flag sets one prefetch limit for the whole
// channel. As in RabbitMQ, it sets the per-consumer limit instead if Options.DeniedFeatures lists
// global_qos.
func (c *Compat) GlobalQos() bool { return c.PermitsDeprecated("global_qos") }

const (
	policyTargets310 = "'queues', 'exchanges' or 'all'"
	policyTargets313 = "one of: 'queues', 'classic_queues', 'quorum_queues', 'streams', 'exchanges', or 'all'"
)

// parseCompatLevel returns the compatibility level with the given name. An empty name means 3.13.
func parseCompatLevel(name string) (Compat, error) {
	defaults := Defaults{MaxMessageSize: 128 << 20, MemoryWatermark: 0.4}
	switch name {
	case "3.10":
		return Compat{
			name: name, reportedVersion: "3.10.8", defaults: defaults, rules: queue.Rules310,
			policyTargets: policyTargets310, unknownTypeClosesConnection: true, strictDeliveryMode: true,
		}, nil
	case "", "3.13":
		return Compat{
			name: "3.13", reportedVersion: "3.13.7", defaults: defaults,
			policyTargets: policyTargets313, reportsLeveretVersion: true, namesPermission: true,
			deaths: deathRules{lastDeathHeaders: true, keepsCC: true},
		}, nil
	case "4.3":
		return Compat{
			name: name, reportedVersion: "4.3.0", rules: queue.Rules43,
			defaults:      Defaults{MaxMessageSize: 16 << 20, MemoryWatermark: 0.6},
			policyTargets: policyTargets313, reportsLeveretVersion: true, namesPermission: true,
			allowsAnonymous: true, noMirroring: true, reportsExcessBody: true,
			passiveNeedsPermission: true, lookupNeedsPermission: true, repliesRouted: true, classicLocator: true,
			deaths: deathRules{lastDeathHeaders: true, dropsPublisherHeaders: true, keepsCC: true},
			quorum: quorumRules{deliveryLimit: 20, maxPriority: 31, defaultPriority: 4, cancelsOnTimeout: true},
		}, nil
	}
	return Compat{}, fmt.Errorf("compatibility %q: must be 3.10, 3.13 or 4.3", name)
}

// Level returns the RabbitMQ version whose behaviour the broker follows.
func (c *Compat) Level() string { return c.name }

// ReportedVersion returns the RabbitMQ version that is reported to clients.
func (c *Compat) ReportedVersion() string { return c.reportedVersion }

// ListedArguments returns the arguments that are reported for a queue. RabbitMQ 4 adds x-queue-type if the queue was
// declared without it.
func (c *Compat) ListedArguments(args message.Table, queueType string) message.Table {
	if _, given := args.Get("x-queue-type"); given || c.name != "4.3" {
		return args
	}
	return append(slices.Clip(args), message.Field{Name: "x-queue-type", Value: queueType})
}
