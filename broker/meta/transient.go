package meta

// TransientChanges returns the changes that put the definitions which a standalone node does not
// store: transient exchanges and queues, and their bindings. It omits exclusive queues.
func (s *State) TransientChanges() (cs []Change) {
	for _, x := range s.Exchanges {
		if !x.Durable {
			cs = append(cs, putChanges(x)...)
		}
	}
	for _, q := range s.Queues {
		if !q.Durable && !q.Exclusive {
			cs = append(cs, putChanges(q)...)
		}
	}
	for _, from := range s.bySource {
		for _, b := range from {
			q := s.Queues[Name{b.VHost, b.Dest}]
			if !s.isPersistentBinding(b) && s.hasEnds(b) && (b.ToExchange || !q.Exclusive) {
				cs = append(cs, putChanges(b)...)
			}
		}
	}
	return cs
}
