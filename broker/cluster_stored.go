package broker

// AfterStored calls f when the committed changes that this node has applied so far are in its metadata store. f must not wait. It is never
// called if the store has failed. Only the metadata Raft group's goroutine calls it.
func (b *Broker) AfterStored(f func()) {
	b.commits.await(0, func(err error) {
		if err == nil {
			f()
		}
	})
}
