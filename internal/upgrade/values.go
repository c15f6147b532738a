package upgrade

import "slices"

// oldestValue is the lowest version, the first byte of a stored value, that package meta reads.
const oldestValue = 4

// addedFields describes the fields that a version has appended to a value. kind is the first byte of its key. An empty
// field of any type is one zero byte.
var addedFields = []struct{ kind, version, count byte }{ // read-only
	{2, 2, 5}, // a virtual host's description, default queue type, tags, flags and limits
	{3, 2, 1}, // a user's limits
	{6, 3, 1}, // the user who has declared a queue
	{5, 4, 1}, // the user who has declared an exchange
}

// Value returns the stored value of a definition in a version that package meta reads.
func Value(key, value []byte) []byte {
	if len(key) == 0 || len(value) == 0 || value[0] == 0 || value[0] >= oldestValue {
		return value
	}
	filled := slices.Clone(value)
	for _, added := range addedFields {
		if key[0] == added.kind && value[0] < added.version {
			filled = append(filled, make([]byte, added.count)...)
		}
	}
	filled[0] = oldestValue
	return filled
}
