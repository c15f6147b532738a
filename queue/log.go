package queue

// Log is the message store of durable queues. The unreplicated queues of a node share one log.
type Log interface {
	// Begin starts an append, which a single goroutine must fill and commit.
	Begin() Append
	// Cached appends the payload at pos to dst if it is still in memory. It is called with the
	// queue's mutex held and must not block.
	Cached(pos uint64, size uint32, dst []byte) ([]byte, bool)
	// Read appends the payload at pos to dst, reading from disk if necessary. After an error, the
	// queue checks whether the record has moved and, if so, retries at the new position.
	Read(pos uint64, size uint32, dst []byte) ([]byte, error)
	// ReadBatch reads many payloads, using one disk access for adjacent records, and calls visit
	// for each. The payload is valid only during the call. ReadBatch stops at the first error.
	ReadBatch(pos []uint64, size []uint32, dst []byte, visit func(i int, payload []byte)) error
	// Notify returns true if pos is already durable. Otherwise it calls w.OnDurable once, with no
	// lock held, as soon as pos is durable. The argument is the first position that is not durable.
	Notify(pos uint64, w interface{ OnDurable(pos uint64) }) bool
}

// Append is one atomic append to the log. After a crash, either all or none of it is present.
type Append interface {
	// Store adds one record that is shared by the queues in refs, which holds pairs of queue ID and
	// sequence number. It returns the record's offset from the position that Commit will return.
	Store(refs []uint64, flags uint8, attr, route, props, body []byte) uint64
	// Control adds a control record for the queue with ID group. The Control constants define the
	// meaning of x and y.
	Control(kind uint8, group, x, y uint64)
	// Release drops one queue's reference to the record at pos.
	Release(pos uint64, size uint32)
	// Commit finishes the append and returns its position. It never waits for the disk. The append
	// must not be used afterwards.
	Commit() (base uint64)
}

// Kinds of control records. A control record has no payload and describes a change to a queue. 7 is
// controlOldOffset.
const (
	ControlSettle       = 1 // messages x through y are removed
	ControlCut          = 2 // messages up to and including x are removed
	ControlRequeue      = 3 // message x was delivered or requeued (y: see log_control.go); if y is 0, all up to x
	ControlTombstone    = 4 // the queue is deleted
	ControlDelivered    = 5 // messages x through x+y were sent to consumers; only if the queue counts requeues
	ControlDeadLettered = 6 // message x awaits its dead letter or history copy, or is parked; see loggedCause
)

// Flags of a stored record.
const (
	FlagVolatile  = 1 << 0 // discarded at the next startup, and never synced for a confirm
	FlagDelivered = 1 << 1 // the message was delivered before it was stored
)
