package record

import (
	"maps"
	"math"
	"slices"

	"github.com/leveretmq/leveret/internal/shrink"
	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
)

const (
	// MaxItemBytes limits the items of one record. It suffices for an exchange with each packet ID.
	MaxItemBytes = 32 << 20
	// alarmBytes is how much wills can add to a Set during an alarm. Their clients may be the consumers that end it.
	alarmBytes = 16 << 20
	// lostWillDelay is how many seconds the clients of a lost node have to reconnect before their wills are due.
	lostWillDelay = 5
	// exemptMillis is the shortest turn of a record that grows beyond the limit; see mayGrow.
	exemptMillis = 2000

	// About the memory of a record and of an item, apart from their contents.
	recordOverhead, itemOverhead = 640, 192
)

func itemSize(key string, value []byte) int {
	if len(value) == 0 {
		return 0
	}
	return itemOverhead + len(key) + len(value)
}

// Rows receives the changes of a Set. A nil or empty argument deletes the row.
type Rows interface {
	PutHead(clientID string, h *Head)
	PutWill(clientID string, w *Will)
	PutItem(clientID string, item Item)
}

type record struct {
	Head
	items                map[string][]byte
	itemBytes, willBytes int
	// Of the owner's updates. Neither is stored, because the owner repeats its unanswered calls in order.
	lastNumber uint64
	refused    bool
}

// Set holds the records. It is not safe for concurrent use.
type Set struct {
	rows    Rows
	records map[string]*record
	peak    int // of records; see shrink.IsDue
	owned   map[Owner]*ownership

	bytes, maxBytes int64
	itemBytes       int64 // part of bytes
	share           int64 // at most maxBytes; see SetShare
	willCeiling     int64 // see SetAlarm
	refused         uint64
	exempt          *record // see mayGrow
	exemptUntil     int64
}

// ownership summarizes the records of an owner.
type ownership struct {
	count  int
	digest uint64 // see Digest
}

// NewSet returns an empty Set. New records and wills can use three quarters of maxBytes, so that the existing sessions
// can still exchange messages.
func NewSet(rows Rows, maxBytes int64) *Set {
	return &Set{rows: rows, records: map[string]*record{}, owned: map[Owner]*ownership{}, maxBytes: maxBytes,
		share: maxBytes, willCeiling: math.MaxInt64}
}

// Usage returns the number of records, their size, and how many calls a limit has refused.
func (s *Set) Usage() (count int, bytes int64, refused uint64) {
	return len(s.records), s.bytes, s.refused
}

// SetShare lowers maxBytes to what the node's memory allows.
func (s *Set) SetShare(bytes int64) { s.share = min(bytes, s.maxBytes) }

// limit returns how far the existing sessions may fill the Set. They keep their quarter if the share shrinks.
func (s *Set) limit() int64 { return min(max(s.share, (s.bytes-s.itemBytes)/3*4), s.maxBytes) }

// SetAlarm tells the Set whether a memory or disk alarm is raised.
func (s *Set) SetAlarm(raised bool) {
	if s.willCeiling = min(s.willCeiling, s.bytes+alarmBytes); !raised {
		s.willCeiling = math.MaxInt64
	}
}

// Head returns the head of a record.
func (s *Set) Head(clientID string) (Head, bool) {
	if r := s.records[clientID]; r != nil {
		return r.Head, true
	}
	return Head{}, false
}

// RestoreHead adds a stored head, whose will has the given size.
func (s *Set) RestoreHead(clientID string, h Head, willBytes int) {
	r := s.need(clientID)
	s.setHead(r, h)
	s.setWill(r, willBytes)
}

// RestoreItem adds a stored item.
func (s *Set) RestoreItem(clientID string, item Item) { s.setItem(s.need(clientID), item) }

func (s *Set) need(clientID string) *record {
	r := s.records[clientID]
	if r == nil {
		r = &record{}
		s.records[clientID] = r
		s.bytes += recordOverhead
	}
	return r
}

func (s *Set) setHead(r *record, h Head) {
	s.countOwner(&r.Head, -1)
	r.Head = h
	s.countOwner(&r.Head, 1)
}

func (s *Set) countOwner(h *Head, n int) {
	if h.Owner == (Owner{}) {
		return
	}
	o := s.owned[h.Owner]
	if o == nil {
		o = &ownership{}
		s.owned[h.Owner] = o
	}
	if o.count, o.digest = o.count+n, o.digest+uint64(n)*h.Epoch.Time; o.count == 0 {
		delete(s.owned, h.Owner)
	}
}

func (s *Set) setWill(r *record, size int) {
	s.bytes += int64(size - r.willBytes)
	r.willBytes = size
}

func (s *Set) putWill(clientID string, r *record, w *Will) {
	if w != nil || r.willBytes > 0 {
		s.setWill(r, w.Size())
		s.rows.PutWill(clientID, w)
	}
}

func (r *record) growth(item Item) int {
	return itemSize(item.Key, item.Value) - itemSize(item.Key, r.items[item.Key])
}

func (s *Set) setItem(r *record, item Item) {
	n := r.growth(item)
	r.itemBytes, s.itemBytes, s.bytes = r.itemBytes+n, s.itemBytes+int64(n), s.bytes+int64(n)
	switch {
	case r.itemBytes == 0:
		r.items = nil // maps never shrink
	case len(item.Value) == 0:
		delete(r.items, item.Key)
	case r.items == nil:
		r.items = map[string][]byte{item.Key: item.Value}
	default:
		r.items[item.Key] = item.Value
	}
}

func (s *Set) clearItems(clientID string, r *record) {
	for key := range r.items {
		s.setItem(r, Item{Key: key})
		s.rows.PutItem(clientID, Item{Key: key})
	}
}

func (s *Set) remove(clientID string, r *record) {
	s.clearItems(clientID, r)
	s.putWill(clientID, r, nil)
	s.setHead(r, Head{})
	s.rows.PutHead(clientID, nil)
	s.bytes -= recordOverhead
	if delete(s.records, clientID); shrink.IsDue(len(s.records), &s.peak) {
		s.records = shrink.Map(s.records)
	}
}

// Apply executes a call at a time in Unix milliseconds.
func (s *Set) Apply(c *Call, now int64) Answer {
	r := s.records[c.ClientID]
	switch {
	case s.IsForeign(c):
		return Answer{Outcome: Foreign}
	case c.Verb == Open && (r == nil || r.Epoch.Before(c.Epoch)):
		return s.open(c, r, now)
	case r == nil:
		return Answer{}
	case r.Epoch == c.Epoch && c.Verb == End:
		// If its node was given up, the client can still withdraw its will.
		if r.Owner != (Owner{}) || !c.PublishWill {
			s.end(c, r, now)
		}
		return Answer{Outcome: Done}
	case r.Epoch != c.Epoch || r.Owner == Owner{}:
		return Answer{Outcome: Fenced, Epoch: r.Epoch}
	case c.Verb == Open:
		return r.opened()
	}
	return s.update(c, r, now)
}

// IsForeign reports whether Apply refuses a call because of Call.OwnOnly. Only a will makes a record its user's. A
// record without one may never expire, and would then reserve the client ID permanently.
func (s *Set) IsForeign(c *Call) bool {
	r := s.records[c.ClientID]
	return c.OwnOnly && r != nil && r.willBytes > 0 && r.User != "" && r.User != c.User
}

func (s *Set) open(c *Call, r *record, now int64) Answer {
	resumed := r != nil && !c.CleanStart && r.Expiry > 0 && (c.HasQueues || !r.HasQueues && now < r.Expires())
	if !resumed && c.Expiry == 0 && c.Will == nil {
		if r != nil {
			s.remove(c.ClientID, r)
		}
		return Answer{}
	}
	// A client with a stored session must be able to fetch its messages.
	if !s.hasRoom(r, c.Will) && (c.Will != nil || !c.HasQueues || s.bytes+recordOverhead > s.limit()) {
		s.refused++
		return Answer{Outcome: Full}
	}
	if r = s.need(c.ClientID); !resumed {
		s.clearItems(c.ClientID, r)
	}
	r.lastNumber, r.refused = 0, false
	s.setHead(r, Head{Epoch: c.Epoch, Owner: c.Owner, Expiry: c.Expiry, Resumed: resumed, HasQueues: c.HasQueues,
		WillDelay: c.WillDelay})
	if s.putWill(c.ClientID, r, c.Will); c.Will != nil {
		r.User, r.WillUser, r.WillPrincipal = c.User, c.Will.User, c.Will.Principal
	}
	s.rows.PutHead(c.ClientID, &r.Head)
	return r.opened()
}

// hasRoom reports whether a record, which may be nil, can get a will, which may be nil too.
func (s *Set) hasRoom(r *record, w *Will) bool {
	growth := int64(recordOverhead + w.Size())
	if r != nil {
		growth = int64(w.Size() - r.willBytes)
	}
	return growth <= 0 || s.bytes+growth <= s.share/4*3 && (w == nil || s.bytes+growth <= s.willCeiling)
}

func (r *record) opened() Answer {
	a := Answer{Outcome: Done, Resumed: r.Resumed}
	for key, value := range r.items {
		a.Items = append(a.Items, Item{key, value})
	}
	return a
}

// mayGrow reports whether the Set has room for further items of a record. Existing sessions take turns to exceed
// the limit. Finishing an exchange can take space too, so a Set that is full of exchanges would otherwise stay full.
func (s *Set) mayGrow(r *record, growth int, now int64) bool {
	excess := s.bytes + int64(growth) - s.limit()
	if excess <= 0 {
		return true
	}
	if !r.Resumed && !r.HasQueues || excess > min(s.limit(), MaxItemBytes) || s.exempt != r && now < s.exemptUntil {
		return false
	}
	if s.exempt != r {
		s.exempt, s.exemptUntil = r, now+exemptMillis
	}
	return true
}

func (s *Set) update(c *Call, r *record, now int64) Answer {
	if !r.refused && c.Number > r.lastNumber {
		growth := 0
		for _, item := range c.Items {
			growth += r.growth(item)
		}
		if growth > 0 && (r.itemBytes+growth > MaxItemBytes || !s.mayGrow(r, growth, now)) {
			s.refused++
			r.refused = true // later updates may depend on this one
		}
	}
	if r.refused && (len(c.Items) > 0 || c.HasQueues) {
		return Answer{Outcome: Full}
	}
	if c.Number > r.lastNumber { // otherwise its repetition has overtaken it
		r.lastNumber = c.Number
		for _, item := range c.Items {
			s.setItem(r, item)
			s.rows.PutItem(c.ClientID, item)
		}
		if c.HasQueues && !r.HasQueues {
			r.HasQueues = true
			s.rows.PutHead(c.ClientID, &r.Head)
		}
	}
	return Answer{Outcome: Done}
}

func (s *Set) end(c *Call, r *record, now int64) {
	if !c.PublishWill {
		s.putWill(c.ClientID, r, nil)
	} else if c.Will != nil && s.hasRoom(r, c.Will) {
		s.putWill(c.ClientID, r, c.Will)
		r.WillUser, r.WillPrincipal = c.Will.User, c.Will.Principal
	}
	h := Head{Epoch: r.Epoch, Expiry: c.Expiry, Ended: now, HasQueues: r.HasQueues}
	if r.willBytes > 0 {
		h.User, h.WillDelay, h.WillDue = r.User, c.WillDelay, now+1000*int64(c.WillDelay)
		if c.CheckWill {
			h.WillUser, h.WillPrincipal = r.WillUser, r.WillPrincipal
		}
	}
	if s.setHead(r, h); c.Expiry == 0 {
		s.clearItems(c.ClientID, r)
	}
	if s.isIdle(r) {
		s.remove(c.ClientID, r)
	} else {
		s.rows.PutHead(c.ClientID, &r.Head)
	}
}

// isIdle reports whether the record of an offline client can go. An empty one tells only that the session exists, so
// clients that take a new ID for each connection cannot fill the Set with those.
func (s *Set) isIdle(r *record) bool {
	return r.willBytes+r.itemBytes == 0 && (r.Expiry == 0 || r.HasQueues || s.bytes > s.share/16)
}

// Expire removes the record of an offline client if its session has ended. The record's will must be gone. It returns
// when to call it again, or 0.
func (s *Set) Expire(clientID string, queuesExist bool, now int64) (next int64) {
	const recheck = 10 * 60 * 1000
	r := s.records[clientID]
	if r == nil || r.Owner != (Owner{}) {
		return 0
	}
	if s.setWill(r, 0); s.isIdle(r) || !queuesExist && (r.HasQueues || now >= r.Expires()) {
		s.remove(clientID, r)
		return 0
	}
	if r.HasQueues || queuesExist {
		return now + recheck
	}
	return r.Expires()
}

// Owners returns the runs of nodes that own records.
func (s *Set) Owners() []Owner { return slices.Collect(maps.Keys(s.owned)) }

// Digest returns the sum of the times in the epochs of an owner's records.
func (s *Set) Digest(o Owner) uint64 {
	if own := s.owned[o]; own != nil {
		return own.digest
	}
	return 0
}

// Connection is the connection that owns a record.
type Connection struct {
	ClientID string
	Epoch    takeover.Stamp
	Expiry   uint32 `json:",omitempty"`
}

// Connections lists the connections of an owner.
func (s *Set) Connections(o Owner) (all []Connection) {
	for id, r := range s.records {
		if r.Owner == o {
			all = append(all, Connection{id, r.Epoch, r.Expiry})
		}
	}
	return all
}

// Lose ends a connection whose node is lost, unless its client has reconnected.
func (s *Set) Lose(c Connection, now int64) {
	if r := s.records[c.ClientID]; r != nil && r.Epoch == c.Epoch && r.Owner != (Owner{}) {
		end := Call{ClientID: c.ClientID, Expiry: r.Expiry, PublishWill: true, CheckWill: true, WillDelay: r.WillDelay}
		if s.end(&end, r, now); r.willBytes > 0 {
			r.WillDue, r.WillDelay = now+1000*int64(max(r.WillDelay, lostWillDelay)), 0
			s.rows.PutHead(c.ClientID, &r.Head)
		}
	}
}
