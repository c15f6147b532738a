// Package spelling measures how near a name is to the one that its author may have meant.
//
// This package is not part of Leveret's Go API; see package server.
package spelling

// Distance returns the Levenshtein distance between a and b. If the distance exceeds limit, the
// result is only guaranteed to exceed limit too.
func Distance(a, b string, limit int) int {
	if len(a)-len(b) > limit || len(b)-len(a) > limit {
		return limit + 1
	}
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := diagonal
			if a[i] != b[j] {
				change++
			}
			diagonal = row[j+1]
			row[j+1] = min(change, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
