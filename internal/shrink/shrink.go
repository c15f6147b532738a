// Package shrink releases the memory that a map keeps after its entries are deleted.
package shrink

import "maps"

// minPeak is the size below which a map is not worth a copy.
const minPeak = 32

// IsDue reports whether a map of n entries should be replaced with Map. The caller keeps peak, and calls IsDue after
// each deletion or group of deletions. Each entry is then copied less than once on average.
func IsDue(n int, peak *int) bool {
	if *peak < minPeak || n > *peak/4 {
		*peak = max(*peak, n)
		return false
	}
	*peak = n
	return true
}

// Map returns a copy of m without its spare capacity, which maps.Clone would keep.
func Map[K comparable, V any](m map[K]V) map[K]V {
	small := make(map[K]V, len(m))
	maps.Copy(small, m)
	return small
}
