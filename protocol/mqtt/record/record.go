// Package record is the state machine of the session records of one virtual host. It reads no clock and does no I/O:
// package state runs it on the leader of a table, and stores its effects as rows.
//
// A record holds what a session's queues and bindings cannot: which connection owns the session, that connection's
// will, and items, which are the state of its unfinished exchanges. Items are opaque here.
//
// # Invariants
//
//   - The epoch of a record only increases, and only the connection with that epoch can change the record.
//   - A will belongs to the connection with the record's epoch. It is due only if the record has no owner.
//   - Repeating a connection's calls from any point on has the same result as making them once.
package record

import (
	"math"

	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
)

// The JSON forms of the types in this file are part of the inter-node protocol, and that of Head is stored.

// Owner identifies one run of a node.
type Owner struct {
	Node    string
	Started int64
}

// NeverExpires is the expiry of a session that only a clean start ends.
const NeverExpires = math.MaxUint32

// Head is a record without its will and items. Times are in Unix milliseconds, and intervals in seconds.
type Head struct {
	Epoch   takeover.Stamp
	Owner   Owner  `json:",omitzero"`  // zero if the client is offline
	Expiry  uint32 `json:",omitempty"` // how long the session outlives its connection
	Ended   int64  `json:",omitempty"` // when the connection has ended
	Resumed bool   `json:",omitempty"` // the connection has continued an earlier session
	// HasQueues means that the session's queues decide whether it exists, because an operator can delete them, and a
	// failover extends their expiry.
	HasQueues bool   `json:",omitempty"`
	WillDelay uint32 `json:",omitempty"`
	WillDue   int64  `json:",omitempty"`
	// Will.User and Will.Principal, unless the connection has ended without Call.CheckWill.
	WillUser, WillPrincipal string `json:",omitempty"`
	// User is Call.User of the connection whose will the record has.
	User string `json:",omitempty"`
}

// Expires returns when an offline session without queues ends, or math.MaxInt64.
func (h *Head) Expires() int64 {
	if h.Expiry == NeverExpires || h.Owner != (Owner{}) {
		return math.MaxInt64
	}
	return h.Ended + 1000*int64(h.Expiry)
}

// Will is a message in the broker's encoding, whose permissions have been checked.
type Will struct {
	Route, Props, Native, Body []byte
	Topic                      string
	Retain                     bool   `json:",omitempty"`
	User                       string `json:",omitempty"` // empty if an external backend decides the permissions
	Principal                  string `json:",omitempty"` // see broker.Session.Principal
}

// Size returns the bytes of a will, which may be nil.
func (w *Will) Size() int {
	if w == nil {
		return 0
	}
	return len(w.Route) + len(w.Props) + len(w.Native) + len(w.Body) + len(w.Topic) + len(w.Principal)
}

// Item is a part of a session's state. In a Call, an empty Value deletes the item.
type Item struct {
	Key   string // valid UTF-8, and not empty
	Value []byte `json:",omitempty"`
}

// Verb is what a Call does.
type Verb uint8

const (
	// Open makes the connection the owner, and removes the will of its predecessor.
	Open Verb = iota + 1
	// Update changes items. Without any, it only checks that the connection is the owner.
	Update
	// End removes the owner, and its will unless Call.PublishWill is set.
	End
)

// Call is a request of a connection.
type Call struct {
	Verb     Verb
	ClientID string
	Epoch    takeover.Stamp
	Number   uint64 `json:",omitempty"` // of an Update among those of its connection, from 1

	Owner       Owner  `json:",omitzero"`  // Open
	CleanStart  bool   `json:",omitempty"` // Open
	User        string `json:",omitempty"` // Open
	OwnOnly     bool   `json:",omitempty"` // Open: it may not end the will of another User
	Late        bool   `json:",omitempty"` // Open: the client has been accepted without the answer
	HasQueues   bool   `json:",omitempty"` // Open, Update
	Items       []Item `json:",omitempty"` // Update
	Expiry      uint32 `json:",omitempty"` // Open, End
	Will        *Will  `json:",omitempty"` // Open; End, if Open had none
	WillDelay   uint32 `json:",omitempty"` // Open, End
	PublishWill bool   `json:",omitempty"` // End
	CheckWill   bool   `json:",omitempty"` // End: check the permissions when the will is due
}

// Size returns about the bytes of a call.
func (c *Call) Size() int {
	n := len(c.ClientID) + c.Will.Size()
	for _, item := range c.Items {
		n += itemSize(item.Key, item.Value)
	}
	return n
}

// Outcome is the result of a Call.
type Outcome uint8

// The outcomes. The zero value also stands for a table that does not exist.
const (
	NoRecord Outcome = iota
	Done
	Fenced  // the record has another owner, or none
	Full    // a limit has refused the call
	Foreign // see Call.OwnOnly
)

// Answer is the response to a Call.
type Answer struct {
	Outcome Outcome        `json:",omitempty"`
	Epoch   takeover.Stamp `json:",omitzero"`  // of the record, with Fenced
	Resumed bool           `json:",omitempty"` // Open
	Items   []Item         `json:",omitempty"` // Open
}
