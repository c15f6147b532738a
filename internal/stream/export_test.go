package stream

// Force requests a flush as the memory budget does, without waiting for it.
func (s *Store) Force() { s.force() }
