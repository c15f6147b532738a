package queue

import (
	"cmp"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
)

// setting is a row of settingTable. It declares a policy key, and the queue argument that has its name with the prefix
// "x-". Most rows need only the first group of columns.
type setting struct {
	name  string
	types int       // bit set of the queue types that support it
	value valueSpec // the kind and the valid values
	// set stores a valid value in its field. If set is nil, package broker applies the setting, or IgnoredKeys
	// lists it.
	set      func(s *draft, v value)
	merge    mergeRule
	operator bool   // operator policies may set it too
	help     string // for the management UI; "" if the argument has no effect

	only     form
	part     settingsPart
	requires string // a setting without whose argument this argument is refused
	// checkNew refuses a text in a new declaration or policy that cannot be what its author meant. Stored values are
	// not checked, because their queues must still open.
	checkNew func(text string) error

	// The remaining columns reproduce RabbitMQ's irregularities and texts.
	unchecked   bool      // an invalid argument is ignored instead of refused
	policyTypes int       // replaces types in a policy
	policyValue valueSpec // replaces value in a policy
	refusal     string    // follows an invalid value in a policy's error; by default it names the valid values

	// indexSettings derives these.
	argument string // the argument's name
	position int
}

// Queue type bits, used to specify which types support an argument or policy key.
const (
	Classic = 1 << iota
	Quorum
	Stream
	AllTypes = Classic | Quorum | Stream
)

var queueTypes = []string{"classic", "quorum", "stream"} // read-only

// mergeRule decides what applies if a queue has both the argument and the policy key.
type mergeRule uint8

const (
	argumentWins mergeRule = iota
	lowerWins              // see LowerLimit
	setCombines            // set gets the argument and then the policy's value
)

// form limits a setting to one of its two forms.
type form uint8

const (
	asArgument form = iota + 1
	inPolicy
)

// settingsPart names a group of settings that Settings holds behind a pointer; see draft.
type settingsPart uint8

const (
	workPart settingsPart = iota + 1
	compactionPart
)

// The indexes of settingTable are read-only. declareArguments is in validation order, and policyKeys is sorted by name.
var settingsByName, declareArguments, policyKeys = indexSettings()

func indexSettings() (byName map[string]*setting, arguments []*setting, keys []PolicyKey) {
	byName = map[string]*setting{}
	for i := range settingTable {
		k := &settingTable[i]
		byName[k.name], k.position = k, i
		if k.only != inPolicy {
			k.argument, arguments = "x-"+k.name, append(arguments, k)
		}
		if k.only != asArgument {
			keys = append(keys, k.policyKey())
		}
	}
	slices.SortFunc(keys, func(x, y PolicyKey) int { return strings.Compare(x.Name, y.Name) })
	return byName, arguments, keys
}

func (k *setting) policyKey() PolicyKey {
	spec := k.value
	if k.policyValue.check != nil {
		spec = k.policyValue
	}
	refusal := "is not a valid value for " + k.name
	if spec.expected != "" {
		refusal += "; expected " + spec.expected
	}
	return PolicyKey{Name: k.name, Types: cmp.Or(k.policyTypes, k.types), Operator: k.operator,
		Valid: spec.validInPolicy, ErrorText: cmp.Or(k.refusal, refusal), setting: k}
}

// findArgument returns the setting of an argument of queue.declare, or nil if it is unknown.
func findArgument(name string) *setting {
	if k := settingsByName[strings.TrimPrefix(name, "x-")]; k != nil && k.argument == name {
		return k
	}
	return nil
}

// usualArguments is the capacity that keeps the result of settingsIn on the stack.
const usualArguments = 32

// settingsIn appends to found the settings whose arguments are in t, in validation order.
func settingsIn(t message.Table, found []*setting) []*setting {
	for _, f := range t {
		if k := findArgument(f.Name); k != nil && !slices.Contains(found, k) {
			found = append(found, k)
		}
	}
	slices.SortFunc(found, func(x, y *setting) int { return x.position - y.position })
	return found
}

func (k *setting) appliesTo(queueType string) bool {
	switch queueType {
	case "quorum":
		return k.types&Quorum != 0
	case "stream":
		return k.types&Stream != 0
	}
	return k.types&Classic != 0
}

// given returns the setting's argument in a validated table, unless it is absent or ignored.
func (k *setting) given(t message.Table) (value, bool) {
	v, ok := t.Get(k.argument)
	if !ok || k.only == inPolicy || k.unchecked && k.value.check(v, t) != "" {
		return value{}, false
	}
	return k.value.read(v), true
}
