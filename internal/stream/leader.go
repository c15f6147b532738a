package stream

import (
	"context"
	"errors"
)

// Errors of a Leader and a Source.
var (
	// ErrDeleted means that the stream no longer exists.
	ErrDeleted = errors.New("the stream was deleted")
	// ErrUnavailable means that the stream has no reachable leader, or that the leadership or the
	// connection to it has ended. An append that fails with it may or may not be stored.
	ErrUnavailable = errors.New("the stream has no reachable leader")
)

// Limits on the state of one stream.
const (
	MaxNameBytes = 255     // the name of a producer, a stored offset or a consumer group
	MaxProducers = 1 << 20 // of all protocols together; further producers are refused
	MaxOffsets   = 1 << 20 // stored offsets of both protocols together; further names are refused
)

// Append is a request to add a FormatEntries batch to a stream.
type Append struct {
	// Batch needs Count, Entries, Format, Filters and Data. The caller has validated the entries.
	Batch Batch
	// Producer names the publisher for deduplication, or is empty. If it is set, IDs holds the
	// publishing ID of each entry, in strictly ascending order. The leader drops the entries whose
	// IDs are not above the producer's stored sequence, and reports success for them.
	Producer string
	IDs      []uint64
}

// QueryKind selects what a Query asks for besides the bounds of the stream.
type QueryKind uint8

// Kinds of queries. The values are part of the inter-node protocol.
const (
	QueryBounds   QueryKind = iota // the stable offset, if a transaction holds it below the end
	QueryOffset                    // the offset that was stored under Name
	QuerySequence                  // the last publishing ID of the producer Name
	// QueryProgress is QueryBounds for statistics. It writes no Raft entry, so a deposed leader may
	// answer it.
	QueryProgress
	// QueryTimestampLead asks by how many milliseconds at most a Kafka record's timestamp is ahead of
	// the time of its batch. The first record with a timestamp of at least T is therefore not before
	// OffsetAtTime(T - lead).
	QueryTimestampLead
	// QueryJump asks for the first jump that ends after the decimal offset in Name. If it is found, it replaces the
	// bounds. Like QueryProgress, it writes no Raft entry.
	QueryJump
)

// Query is a question to the leader.
type Query struct {
	Kind QueryKind
	Name string
}

// Answer is the response to a Query. It reflects every operation that was confirmed, or was passed
// to the same Leader, before the query.
type Answer struct {
	Start, End uint64 // the oldest retained offset, and the offset of the next message
	Value      uint64
	Found      bool // Value is valid
}

// Stable returns the end of the readable messages, from the answer to a QueryBounds.
func (a Answer) Stable() uint64 {
	if a.Found {
		return a.Value
	}
	return a.End
}

// OffsetWrite is a client's command to store an offset.
type OffsetWrite struct {
	Name   string
	Offset uint64
	// Issued is when the client's node received the command, in Unix nanoseconds. It rises with each
	// command of a connection. 0 means the leader's present time.
	Issued int64
	// Late marks a command that is repeated or has waited for a leader. It is ignored unless it was issued
	// after the one that stored the present offset. No clock affects any other command.
	Late bool
}

// Leader is a session with one leadership of a stream, on this node or on another. Operations take
// effect in the order of the calls, and are never resent. When the session ends, the pending
// operations fail and no later one has any effect, so a stream never has a gap in the middle of
// one session's appends.
//
// The methods are safe for concurrent use, copy their arguments and do not block. Each done
// function is called exactly once, and those of appends are called in order. Callbacks may run
// during the call or on another goroutine with locks held, so they must not block or call the
// Leader. The caller limits how many bytes it has in flight.
type Leader interface {
	// Append stores a batch. done gets nil once the batch is fsynced, on a majority if the stream
	// is replicated.
	Append(a *Append, done func(error))
	// StoreOffset stores a consumer's offset under a name. The offset may go backwards.
	StoreOffset(name string, offset uint64)
	// WriteOffset is StoreOffset for a caller that repeats its command if the session ends.
	WriteOffset(w OffsetWrite)
	// Query answers q once everything before it is committed.
	Query(q Query, done func(Answer, error))
	// Mark begins or ends a Kafka transaction. done gets nil once that is committed. It can refuse a MarkBegin
	// without ending the session; see IsMarkRefusal.
	Mark(m Marker, done func(error))
	// Join adds a member to a single active consumer group. The caller chooses member, which must
	// be unique within the session. partition is the stream's index in its super stream, or
	// negative. The member is inactive until Events.SetActive says otherwise.
	Join(member uint64, group string, partition int)
	// Deactivated reports that a member has stopped consuming after SetActive(member, false). The
	// next member becomes active only after this call, or after Leave.
	Deactivated(member uint64)
	// Leave removes a member from its group.
	Leave(member uint64)
	// Close ends the session and removes its members. Events.Ended is not called for it.
	Close()
}

// Events receives the notifications of a Leader. Its methods follow the rules for callbacks.
type Events interface {
	// SetActive tells a member of a single active consumer group to start or to stop consuming.
	SetActive(member uint64, active bool)
	// Ended reports that the session has ended, with ErrDeleted or ErrUnavailable. It is called
	// after the pending operations have failed, and is the last call.
	Ended(err error)
}

// Source reads the committed messages of a stream, from a local Store or from another node.
type Source interface {
	// Next returns the page that starts with the batch that contains offset, or with the oldest
	// retained batch if retention has removed that one. It waits until there is such a batch.
	// The page is valid until buf is used again.
	Next(ctx context.Context, offset uint64, buf *[]byte) (Page, error)
	// OffsetAtTime returns the offset of the first batch whose time is at least ms, in Unix
	// milliseconds. If there is none, it returns the offset of the next message.
	OffsetAtTime(ctx context.Context, ms int64) (uint64, error)
}
