package stream

import (
	"context"
	"errors"
	"slices"
	"sort"

	"github.com/leveretmq/leveret/internal/shrink"
)

// A Kafka transaction's batches are stored as they arrive, and its outcome takes no offset. The owner of a Store tells
// it which transactions are open and which were aborted. Readers stop at the stable offset, which is the first offset
// of the oldest open transaction, and get a FormatGap for each aborted batch. Only Uncommitted and ReadLocal show
// everything.

// Limits on the transactions of one stream.
const (
	MaxOpenTransactions = 10_000
	MaxAborts           = 1 << 22 // the runs of aborted transactions whose batches are on the local disk
)

// Errors about transactions.
var (
	ErrNoTransaction = errors.New("a batch must be transactional exactly while its producer's transaction is open " +
		"on the partition; abort the transaction")
	ErrTransactionLimit = errors.New("the partition has too many open or aborted transactions; end transactions, " +
		"or remove old records with retention or DeleteRecords")
)

// MarkerKind says what a Marker does. The values are part of the inter-node protocol.
type MarkerKind uint8

// Kinds of markers.
const (
	MarkBegin MarkerKind = iota
	MarkCommit
	MarkAbort
	// MarkCommitLost and MarkAbortLost are an operator's decision on a Lost outcome. They need only a ProducerID, and
	// only MarkCommitLost accepts AnyProducer.
	MarkCommitLost
	MarkAbortLost
)

// Marker begins or ends a transaction on one stream. The stream ignores it if it has ended that transaction or seen a
// later one, so a coordinator may repeat it, and a deposed coordinator cannot affect a later transaction.
type Marker struct {
	Kind       MarkerKind
	ProducerID int64
	Epoch      int16  // afterwards the stream refuses the batches of lower epochs
	Number     uint64 // rises with each transaction of the producer
	// First is set in a MarkBegin only if the producer has had no earlier transaction on this stream in this epoch.
	First bool
	// Floor is 0, or repeats a FloorError. The transaction must have been open after that error was returned.
	Floor uint64
}

// FloorError refuses a MarkBegin that may be late, because the stream has forgotten transactions up to this number. The
// coordinator repeats the marker with Marker.Floor if the transaction is still open.
type FloorError uint64

// Error implements error.
func (FloorError) Error() string { return "the partition may have ended this transaction already" }

// IsMarkRefusal reports whether err is a stream's response to a marker, and not the end of the session.
func IsMarkRefusal(err error) bool {
	_, isFloor := errors.AsType[FloorError](err)
	return isFloor || errors.Is(err, ErrTransactionLimit) || errors.Is(err, ErrProducerLimit)
}

// Outcome is what a Store knows about the batches of a producer from an offset on.
type Outcome struct {
	ProducerID int64
	State      OutcomeState
	First, End uint64    // End is set only for Aborted, AbortsPacked, Lost and Jumped
	Time       int64     // of the first batch, in Unix milliseconds; set only for Open and Lost
	Pack       AbortPack // set only for AbortsPacked
}

// OutcomeState is the state of an Outcome.
type OutcomeState uint8

// States of outcomes.
const (
	Closed  OutcomeState = iota // the producer has no batch in an open transaction
	Open                        // its batches from First on are undecided
	Aborted                     // its batches from First to End are aborted; this must precede Closed
	// Lost means that a recovery may have lost aborts of its batches from First to End, so readers stop at First. It
	// is independent of the producer's later transactions. With the End 0, it reports an operator's decision.
	Lost
	Jumped // the offsets from First to End are a jump; there is no producer
	// AbortsPacked has aborts that were reported singly before. ProducerID and First are those of one of them, and
	// identify the pack, which replaces its earlier version.
	AbortsPacked
)

// transactions is the part of a Store that concerns transactions. Store.mu guards it.
type transactions struct {
	open      map[int64]Outcome
	openOrder []openAt // ascending; the first is in open, and the others may have closed
	openPeak  int      // see package shrink
	aborts    abortSet
	forgotten uint64 // see ForgetAborts
	lost      map[int64]Outcome
	firstLost uint64 // the lowest First in lost
	jumps     Jumps
	// A replica's files can be ahead of its state, after a restart or during a catch-up. It knows the outcomes only of
	// the offsets below known, if hasKnown is set.
	known    uint64
	hasKnown bool
}

// openAt is the first offset of a producer's transaction.
type openAt struct {
	first    uint64
	producer int64
}

func (t *transactions) hasClosed(at openAt) bool {
	o, ok := t.open[at.producer]
	return !ok || o.First != at.first
}

// dropClosed restores the invariant of openOrder, in constant time on average.
func (t *transactions) dropClosed() {
	for len(t.openOrder) > 0 && t.hasClosed(t.openOrder[0]) {
		t.openOrder = t.openOrder[1:]
	}
	if len(t.openOrder) > 2*len(t.open)+16 {
		t.openOrder = slices.DeleteFunc(t.openOrder, t.hasClosed)
	}
	if shrink.IsDue(len(t.open), &t.openPeak) {
		t.open, t.openOrder = shrink.Map(t.open), append([]openAt(nil), t.openOrder...)
	}
}

// SetOutcome records an outcome. An Open must precede the Commit of its first batch.
func (s *Store) SetOutcome(o Outcome) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.stableLocked()
	if s.addOutcome(o); s.stableLocked() > before {
		s.wakeReaders()
	}
}

func (s *Store) addOutcome(o Outcome) {
	t := &s.transactions
	if t.open == nil {
		t.open = map[int64]Outcome{}
	}
	switch old, wasOpen := t.open[o.ProducerID]; {
	case o.State == Aborted:
		t.aborts.add(Abort{o.ProducerID, Range{o.First, o.End}})
	case o.State == AbortsPacked:
		t.aborts.addPack(o)
	case o.State == Jumped:
		t.jumps = t.jumps.With(Range{o.First, o.End})
	case o.State == Lost:
		s.setLost(o)
	case o.State == Open:
		if t.open[o.ProducerID] = o; !wasOpen || old.First != o.First {
			i := sort.Search(len(t.openOrder), func(i int) bool { return t.openOrder[i].first > o.First })
			t.openOrder = slices.Insert(t.openOrder, i, openAt{o.First, o.ProducerID})
			t.dropClosed()
		}
	case wasOpen:
		delete(t.open, o.ProducerID)
		t.dropClosed()
	}
}

// RestoreOutcomes replaces all outcomes after a recovery or a snapshot. They cover the offsets below known. It sorts
// all.
func (s *Store) RestoreOutcomes(all []Outcome, known uint64) {
	sort.Slice(all, func(i, j int) bool { return all[i].First < all[j].First })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.transactions = transactions{forgotten: s.forgotten, known: known, hasKnown: true}
	for _, o := range all {
		s.addOutcome(o)
	}
	s.wakeReaders()
}

// KnowOutcomes records that the outcomes now cover the offsets below end.
func (s *Store) KnowOutcomes(end uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.known < min(end, s.committed) {
		s.wakeReaders()
	}
	s.known = max(s.known, end)
}

// ForgetAborts drops the aborts that end at or below an offset. The Store must no longer have their batches.
func (s *Store) ForgetAborts(below uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetAborts(below)
}

func (t *transactions) forgetAborts(below uint64) {
	if below > t.forgotten && t.aborts.count > 0 {
		t.forgotten = below
		t.aborts.forget(below)
	}
}

// Aborts returns the number that MaxAborts limits.
func (s *Store) Aborts() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.aborts.count
}

// OpenTransactions returns the open transactions that have a batch, and the Lost outcomes, oldest first.
func (s *Store) OpenTransactions() (all []Outcome) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.open {
		all = append(all, o)
	}
	for _, o := range s.lost {
		all = append(all, o)
	}
	sort.Slice(all, func(i, j int) bool { return all[i].First < all[j].First })
	return all
}

// Decided returns end, or the first offset below it whose outcome is unknown. Unlike Status.Stable, it does not depend
// on whether the messages are committed.
func (s *Store) Decided(end uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.decidedLocked(end)
}

func (s *Store) decidedLocked(end uint64) uint64 {
	if s.hasKnown {
		end = min(end, max(s.known, s.start))
	}
	if len(s.open) > 0 {
		end = min(end, max(s.openOrder[0].first, s.start)) // retention does not wait for a transaction
	}
	if len(s.lost) > 0 {
		end = min(end, max(s.firstLost, s.start))
	}
	return end
}

func (s *Store) stableLocked() uint64 { return s.decidedLocked(s.committed) }

// readStable is readLocal for the messages below the stable offset, with gaps for the aborted ones.
func (s *Store) readStable(offset uint64, buf *[]byte) (Page, error) {
	for {
		s.mu.Lock()
		forgotten := s.forgotten
		s.mu.Unlock()
		p, err := s.readLocal(offset, buf, false)
		if err != nil || p.Empty() {
			return p, err
		}
		s.mu.Lock()
		isStale := s.forgotten > max(forgotten, offset) // p may have batches whose abort is no longer known
		if stable := s.stableLocked(); offset >= stable {
			p = Page{Offset: offset, End: offset}
		} else if p = p.Before(stable); s.aborts.count > 0 {
			p = s.hideAborted(p)
		}
		s.mu.Unlock()
		if !isStale {
			return p, nil
		}
	}
}

// hideAborted replaces the aborted batches of p in place. A gap is smaller than any Kafka batch.
func (t *transactions) hideAborted(p Page) Page {
	var header [batchHeaderSize]byte
	out, packed := p.Data[:0], t.aborts.unpack(Range{p.Offset, p.End})
	for b, at := (Batch{Offset: p.Offset}), 0; ; b.Offset = b.End() {
		n := b.decode(p.Data[at:])
		switch {
		case n == 0:
			return Page{Offset: p.Offset, End: p.End, Data: out}
		case t.aborts.loose.has(&b) || packed.has(&b):
			gap := (&Batch{Time: b.Time, Count: b.Count, Format: FormatGap}).Record(header[:])
			out = appendRecord(out, &gap)
		case len(out) == at:
			out = out[:at+n]
		default:
			out = append(out, p.Data[at:at+n]...)
		}
		at += n
	}
}

// Uncommitted is a Store as a Kafka consumer with isolation.level=read_uncommitted sees it: with open transactions, and
// with the aborted ones that are neither compacted nor archived.
type Uncommitted struct{ Store *Store }

// Next is like Store.Next.
func (u Uncommitted) Next(ctx context.Context, offset uint64, buf *[]byte) (Page, error) {
	return u.Store.next(ctx, offset, buf, readUncommitted)
}

// Changed is like Store.Changed.
func (u Uncommitted) Changed(offset uint64) (<-chan struct{}, error) {
	return u.Store.watchCommits(offset, readUncommitted)
}
