package meta

// About the memory of a definition, with its entries in the broker's indexes and routing tables.
const (
	queueBytes    = 800
	exchangeBytes = 900
	bindingBytes  = 420
	argumentBytes = 64
)

// countQueue reports a queue that is added (1) or removed (-1) to OnSize. q may be nil. The arguments are left out,
// because they change in place.
func (s *State) countQueue(q *Queue, n int) {
	if q != nil && s.OnSize != nil {
		s.OnSize(q.VHost, q.Name, n, n*(queueBytes+len(q.Name)))
	}
}

func (s *State) countExchange(e *Exchange, n int) {
	if e != nil && s.OnSize != nil {
		s.OnSize(e.VHost, "", 0, n*(exchangeBytes+len(e.Name)))
	}
}

// countBinding takes the length of the binding's key, which has all its names and arguments.
func (s *State) countBinding(b *Binding, keyBytes, n int) {
	if s.OnSize != nil {
		s.OnSize(b.VHost, b.Dest, 0, n*(bindingBytes+2*keyBytes+argumentBytes*len(b.Arguments)))
	}
}
