package broker

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/pcre"
)

// Rules holds the rules for clients that the operator has configured. The zero value restricts and
// changes nothing.
type Rules struct {
	// Passwords must have at least PasswordLength bytes, and must match the regular expression
	// PasswordPattern unless it is empty. As in RabbitMQ, passwords that are supplied as hashes are
	// not checked.
	PasswordLength  int
	PasswordPattern string
	compiled        *pcre.Pattern // PasswordPattern, compiled
	// PasswordHashing is the algorithm for new passwords: meta.SHA256 (the default) or meta.SHA512.
	// Existing hashes remain valid.
	PasswordHashing string
	// Types lists the queue and exchange types that may no longer be declared, out of classic,
	// quorum, stream and x-local-random. Existing queues and exchanges keep working.
	Types []string
	// Parameters limits the number of runtime parameters for each component, such as policy,
	// operator_policy or shovel.
	Parameters map[string]int
	// GlobalNameLength and GlobalValueSize limit the name and the JSON value of a global parameter,
	// in bytes. 0 means no limit.
	GlobalNameLength, GlobalValueSize int
	// TxMessages limits the publishes in one transaction. 0 means no limit.
	TxMessages int
	// TxAcknowledgesOnRefusal commits the acknowledgements of a transaction even if a full queue refuses
	// one of its publishes, as RabbitMQ does. By default, the acknowledged messages are requeued.
	TxAcknowledgesOnRefusal bool
	// RelaxedRedeclare lets a client declare an existing quorum queue as a classic queue, so that
	// applications keep working after their queues were migrated.
	RelaxedRedeclare bool
	// Interceptors change every published message.
	Interceptors Interceptors
}

// prepare compiles PasswordPattern.
func (r *Rules) prepare() (err error) {
	if r.PasswordPattern != "" {
		if r.compiled, err = pcre.Compile(r.PasswordPattern); err != nil {
			err = fmt.Errorf("invalid password validation pattern: %w", err)
		}
	}
	return err
}

// hashing returns the algorithm for new passwords.
func (r *Rules) hashing() string { return cmp.Or(r.PasswordHashing, meta.SHA256) }

// checkPassword refuses a password that breaks the rules. As in RabbitMQ, the management API
// reports only the error's code, and the CLI tools print its text.
func (r *Rules) checkPassword(password string) error {
	const code = "credential_validation_failed"
	if len(password) < r.PasswordLength {
		return &Error{Invalid, code, "", fmt.Sprintf("minimum required password length is %d", r.PasswordLength)}
	}
	if r.compiled != nil && !r.compiled.Match(password) {
		return &Error{Invalid, code, "", "provided password does not match the validator regular expression"}
	}
	return nil
}

func (r *Rules) forbidsType(name string) bool { return slices.Contains(r.Types, name) }

// checkNewQueue refuses a new queue of a forbidden type. As in RabbitMQ, the error is 541, which
// closes the connection.
func (ls *Limits) checkNewQueue(vhost, name string, args message.Table) error {
	kind := "classic"
	if v, _ := args.Get("x-queue-type"); isString(v) {
		kind = v.(string)
	}
	if !ls.opt.Rules.forbidsType(kind) {
		return nil
	}
	return message.Errorf(message.InternalError,
		"Cannot declare a queue 'queue '%s' in vhost '%s'' of type 'rabbit_%s_queue' on node '%s': "+
			"the corresponding feature flag is disabled", name, vhost, kind, ls.opt.NodeName)
}

// checkNewExchange refuses a new exchange of a forbidden type.
func (ls *Limits) checkNewExchange(kind string) error {
	if !ls.opt.Rules.forbidsType(kind) {
		return nil
	}
	return message.Errorf(message.PreconditionFailed, "%s exchange is disabled by configuration", kind)
}

// checkNewParameter refuses a new runtime parameter if its component has reached its limit. pending
// is the number of parameters that an import is about to create. Unlike RabbitMQ, which only allows
// deletions at the limit, the broker still allows updates. mu must be held.
func (ls *Limits) checkNewParameter(component string, pending int) error {
	limit, limited := ls.opt.Rules.Parameters[component]
	if !limited {
		return nil
	}
	have := pending + ls.meta.CountParameters(component)
	for n := range ls.meta.Policies {
		have += boolToInt(componentOf(n) == component)
	}
	for _, v := range ls.meta.VHosts {
		have += boolToInt(component == componentLimits && len(v.Limits) > 0)
	}
	if have < limit {
		return nil
	}
	return invalidf("Validation failed\n\ncomponent %s is limited to %d\n", component, limit)
}

// checkGlobal refuses a global parameter that exceeds a limit. The parameters that a node stores by
// itself are exempt, so that a low limit cannot prevent startup.
func (r *Rules) checkGlobal(name string, value []byte) error {
	own := []string{"cluster_name", "cluster_tags", clusterIDName, meta.ImportedHashParameter, shrunkNodesParameter}
	switch {
	case slices.Contains(own, name):
	case r.GlobalNameLength > 0 && len(name) > r.GlobalNameLength:
		return invalidf("the name of a global parameter has %d bytes, but runtime_parameters.global.max_name_length "+
			"is %d; use a shorter name", len(name), r.GlobalNameLength)
	case r.GlobalValueSize > 0 && len(value) > r.GlobalValueSize:
		return invalidf("the value of a global parameter has %d bytes, but runtime_parameters.global.max_value_size "+
			"is %d; use a smaller value", len(value), r.GlobalValueSize)
	}
	return nil
}

// relaxesRedeclare reports whether RelaxedRedeclare applies to a declare of q with args.
func (r *Rules) relaxesRedeclare(q *queueRef, args message.Table) bool {
	kind, _ := args.Get("x-queue-type")
	return r.RelaxedRedeclare && isString(kind) && kind == "classic" && q.Options().Arguments.Type == "quorum"
}

func boolToInt(matches bool) int {
	if matches {
		return 1
	}
	return 0
}

// componentOf returns the runtime parameter component under which RabbitMQ stores a policy.
func componentOf(n meta.PolicyName) string {
	if n.Operator {
		return componentOperatorPolicy
	}
	return componentPolicy
}
