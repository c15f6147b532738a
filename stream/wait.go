package stream

// Changed returns nil if a read at offset would return messages. Otherwise it returns a channel that is
// closed when that may have changed, so that one goroutine can wait for many Stores. Like a waiting
// Next, it makes the owner commit the messages that were published without confirms.
func (s *Store) Changed(offset uint64) (<-chan struct{}, error) { return s.watchCommits(offset, false) }
