package mqtt

import (
	"strconv"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/protocol/mqtt/record"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// A persistent session keeps its unfinished exchanges as items of its record. A packet that lets the client forget
// something is sent only once the record has the change. The first byte of an item's key is its kind; see
// docs/internals/storage-format.md.
const (
	itemReceived  = "i" // and a packet ID; see publish_qos2.go
	itemSent      = "o" // and a packet ID; this kind and the next three are in resend.go
	itemUnacked   = "u"
	itemCompleted = "c"
	itemInherited = "h"
	itemSearch    = "r" // and a number; see resend_retained.go
)

func itemKey[N uint16 | uint64](kind string, n N) string {
	return kind + strconv.FormatUint(uint64(n), 10)
}

// recordTimeout is how long the reader waits for the record. Publishes wait as long for the leader of a queue.
const recordTimeout = 30 * time.Second

// maxJournalBacklog is how many changes can wait for the record before the server stops reading.
const maxJournalBacklog = 16 << 10

// journal is the stored state of a persistent session's connection. The lock guards it.
type journal struct {
	changes []record.Item // for the reader's next flush
	effects []func()      // run with the lock held, once those changes are stored
	backlog int           // changes and effects that wait for the record
	closed  bool          // no further effect runs

	receipts
	resends
	searches []*storedSearch // those that have changed
}

// put changes an item, or deletes it if the value is empty. effect may be nil.
func (j *journal) put(key string, value []byte, effect func()) {
	if j.changes = append(j.changes, record.Item{Key: key, Value: value}); effect != nil {
		j.effects = append(j.effects, effect)
	}
}

// restoreJournal continues the exchanges of the session's earlier connections. It follows CONNACK.
func (c *conn) restoreJournal(items []record.Item) {
	if !c.outbound.persistent {
		return
	}
	var searches []*storedSearch
	c.out.LockState()
	c.journal = &journal{}
	for _, item := range items {
		n, _ := strconv.ParseUint(item.Key[1:], 10, 64) // some kinds have no number
		switch kind := item.Key[:1]; kind {
		case itemReceived:
			c.journal.restoreReceipt(uint16(n), item.Value)
		case itemSearch:
			searches = append(searches, parseSearch(n, item.Value))
		default:
			c.journal.restoreResend(kind, uint16(n), item.Value)
		}
	}
	c.resumeResendsLocked()
	c.out.UnlockBuffered()
	c.resumeSearches(searches)
}

// flushJournal passes the changes to the record, as one atomic update. It returns journal.backlog.
func (c *conn) flushJournal() (backlog int) {
	j := c.journal
	if j == nil {
		return 0
	}
	c.out.LockState()
	j.putSearches()
	j.putCompleted()
	changes, effects := j.changes, j.effects
	size := len(changes) + len(effects)
	j.changes, j.effects, j.backlog = nil, nil, j.backlog+size
	backlog = j.backlog
	if c.out.UnlockBuffered(); size == 0 {
		return backlog
	}
	c.record.Update(changes, func(err error) {
		c.out.LockState()
		j.backlog, j.closed = j.backlog-size, j.closed || err != nil
		for i := 0; i < len(effects) && !j.closed; i++ {
			effects[i]()
		}
		if c.out.Unlock(); err != nil {
			c.base.Fail(err)
		}
		c.in.Wake()
	})
	return backlog
}

// awaitJournal waits until the record has all changes so far.
func (c *conn) awaitJournal() error {
	var stored atomic.Bool
	c.out.LockState()
	c.journal.effects = append(c.journal.effects, func() { stored.Store(true) })
	c.out.UnlockBuffered()
	c.flush()
	deadline := time.Now().Add(recordTimeout)
	err := c.base.Stall(nil, func() bool { return !stored.Load() && time.Now().Before(deadline) })
	if err == nil && !stored.Load() {
		return wire.Errorf(wire.UnspecifiedError, "cannot store the session's state; a majority of the nodes must be online")
	}
	return err
}

// closeJournal stores what the next connection needs. Deliveries must be held.
func (c *conn) closeJournal() {
	if c.journal != nil {
		c.out.LockState()
		c.putUnackedLocked()
		c.journal.closed = true
		c.out.UnlockBuffered()
		c.flushJournal()
	}
}
