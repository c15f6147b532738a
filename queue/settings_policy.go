package queue

import (
	"slices"
	"strings"
)

// PolicyKey describes a key that a policy may set. The corresponding queue argument has the same
// name with the prefix "x-".
type PolicyKey struct {
	Name string
	// Types is the bit set of the queue types that support the key. RabbitMQ does not apply a
	// policy at all to a queue whose type does not support one of its keys.
	Types int
	// Operator reports whether operator policies may also set the key.
	Operator bool
	Valid    func(v any) bool
	// ErrorText is RabbitMQ's error text for an invalid value. It is printed after the value.
	ErrorText string
	setting   *setting
}

// PlacementTagKey names the node tag across whose values the replicas of a queue are spread.
const PlacementTagKey = "member-placement-tag"

// ChangesSettings reports whether the key changes the Settings of a queue.
func (k *PolicyKey) ChangesSettings() bool { return k.setting.set != nil }

// PolicyKeys returns all policy keys. The caller must not modify them.
func PolicyKeys() []PolicyKey { return policyKeys }

// FindPolicyKey returns the policy key with the given name, or nil if it is unknown.
func FindPolicyKey(name string) *PolicyKey {
	i, ok := slices.BinarySearchFunc(policyKeys, name, func(k PolicyKey, name string) int {
		return strings.Compare(k.Name, name)
	})
	if !ok {
		return nil
	}
	return &policyKeys[i]
}

// CheckName returns an error for a name in a new policy or argument that cannot be what its author meant. key has no
// prefix "x-".
func CheckName(key string, v any) error {
	if k := settingsByName[key]; k != nil && k.checkNew != nil {
		text, _ := v.(string)
		return k.checkNew(text)
	}
	return nil
}
