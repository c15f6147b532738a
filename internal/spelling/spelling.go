// Package spelling measures how near a name is to the one that its author may have meant.
package spelling

import "github.com/agnivade/levenshtein"

// Distance returns the Levenshtein distance between a and b. If the distance exceeds limit, the
// result is only guaranteed to exceed limit too, so that a huge name costs nothing.
func Distance(a, b string, limit int) int {
	if len(a)-len(b) > limit || len(b)-len(a) > limit {
		return limit + 1
	}
	return levenshtein.ComputeDistance(a, b)
}
