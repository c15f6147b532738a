package upgrade

import "github.com/leveretmq/leveret/broker/meta"

// UnrecordedImport finds out whether an earlier build, which kept no record of its imports, has imported the
// definitions that a node imports at startup. The import must then undo no revocation, although it has no record.
type UnrecordedImport struct {
	// FirstStart is true at the first start on a data directory of an earlier build.
	FirstStart bool
	Found      bool
}

// NoteUser takes it as evidence if a stored user, who may be nil, has the password or the hash from the definitions.
func (i *UnrecordedImport) NoteUser(stored *meta.User, password, hash *string) {
	i.Found = i.Found || i.FirstStart && stored != nil &&
		(password != nil && stored.Matches(*password) || hash != nil && *hash == stored.PasswordHash)
}
