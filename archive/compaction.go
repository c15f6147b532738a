package archive

import "math"

// Needs implements stream.Archive.
func (a *streamArchive) Needs() (exported uint64, archived bool) {
	policy, s := a.snapshot()
	switch {
	case policy.Export == "":
		exported = math.MaxUint64
	case s.export.Planned != nil: // a retry reads its messages again
		exported = s.export.Planned.First
	default:
		exported = s.export.next()
	}
	return exported, policy.Archive != "" || len(s.objects) > 0 || a.invalid != nil
}
