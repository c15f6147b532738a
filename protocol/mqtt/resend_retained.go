package mqtt

import (
	"cmp"
	"encoding/json"
	"math/rand/v2"
	"slices"

	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// Retained messages bypass the session's queues, so a persistent session stores how far each search has come. The next
// connection repeats the search, and sends the current message of each topic that the client has not acknowledged.

// storedSearch is one pass of a retainedSearch with QoS 1 or 2. The lock guards it, and its JSON form is stored.
type storedSearch struct {
	Filter   string
	Sent     string   `json:",omitempty"` // the last topic that was sent
	Unacked  []string `json:",omitempty"` // topics up to Sent
	Finished bool     `json:",omitempty"` // no topic follows Sent

	number  uint64   // random; it also tells the pass's messages from other deliveries of them
	unsent  []string // those of Unacked that this connection has not sent
	changed bool
}

func parseSearch(number uint64, value []byte) *storedSearch {
	s := &storedSearch{number: number}
	_ = json.Unmarshal(value, s) // without a filter, resumeSearches deletes it
	s.unsent = slices.Clone(s.Unacked)
	return s
}

func (j *journal) touch(s *storedSearch) {
	if !s.changed {
		s.changed, j.searches = true, append(j.searches, s)
	}
}

func (j *journal) putSearches() {
	for _, s := range j.searches {
		var value []byte
		if s.changed = false; !s.Finished || len(s.Unacked) > 0 {
			value, _ = json.Marshal(s) // cannot fail
		}
		j.put(itemKey(itemSearch, s.number), value, nil)
	}
	j.searches = nil
}

// passLocked returns the stored form of a search's current pass, or nil if it needs none.
func (c *conn) passLocked(s *retainedSearch) *storedSearch {
	if len(s.passes) == 0 {
		if c.journal == nil || s.QoS == 0 {
			return nil
		}
		s.passes = []*storedSearch{{Filter: s.Filter, number: rand.Uint64()}}
		c.journal.touch(s.passes[0])
	}
	return s.passes[0]
}

// storeSearches stores the unfinished searches of new subscriptions. It precedes their SUBACK.
func (c *conn) storeSearches(subs []wire.Subscription) error {
	r, found := c.outbound.retained, false
	if r == nil || c.journal == nil {
		return nil
	}
	c.out.LockState()
	for i := range subs {
		s := r.byFilter[subs[i].Filter]
		found = s != nil && c.passLocked(s) != nil || found
	}
	if c.out.UnlockBuffered(); !found {
		return nil
	}
	return c.awaitJournal()
}

// resumeSearches continues the searches of the earlier connections.
func (c *conn) resumeSearches(all []*storedSearch) {
	// Those with unacknowledged messages have come first.
	slices.SortFunc(all, func(a, b *storedSearch) int {
		return cmp.Or(cmp.Compare(len(b.Unacked), len(a.Unacked)), cmp.Compare(a.Filter, b.Filter))
	})
	for _, pass := range all {
		sub, ok := c.session.Find(pass.Filter)
		if !ok || sub.Shared {
			c.finishPasses([]*storedSearch{pass})
			continue
		}
		c.queueRetained(&sub.Subscription)
		s := c.outbound.retained.byFilter[pass.Filter]
		s.passes = append(s.passes, pass)
	}
}

// nextPass ends the current pass of a search that is repeated.
func (c *conn) nextPass(s *retainedSearch) {
	if len(s.passes) > 0 {
		c.finishPasses(s.passes[:1])
		s.passes = s.passes[1:]
	}
}

// finishPasses ends passes, each of which stays in the record until its deliveries are acknowledged.
func (c *conn) finishPasses(all []*storedSearch) {
	for _, s := range all {
		c.out.LockState()
		s.Unacked = slices.DeleteFunc(s.Unacked, func(name string) bool { return slices.Contains(s.unsent, name) })
		s.Finished, s.unsent = true, nil
		c.journal.touch(s)
		c.out.UnlockBuffered()
	}
}

// owes reports whether the client still needs the retained message of a topic, and whether that is a resend.
func (s *storedSearch) owes(name string) (owed, again bool) {
	again = slices.Contains(s.unsent, name)
	return again || !s.Finished && name > s.Sent, again
}

func without(all []string, name string) []string {
	if i := slices.Index(all, name); i >= 0 {
		return slices.Delete(all, i, i+1)
	}
	return all
}

// noteSentLocked records that a pass has just sent the message of a topic.
func (c *conn) noteSentLocked(s *storedSearch, name string, inFlight bool) {
	if name <= s.Sent {
		s.unsent, s.Unacked = without(s.unsent, name), without(s.Unacked, name)
	}
	if s.Sent = max(s.Sent, name); inFlight {
		s.Unacked = append(s.Unacked, name)
		flights := c.outbound.flights.all
		flights[len(flights)-1].search = &searchFlight{s, name}
	}
	c.journal.touch(s)
}

// searchFlight is the retained message of a flight.
type searchFlight struct {
	pass  *storedSearch
	topic string
}

func (j *journal) noteAcked(f *searchFlight) {
	f.pass.Unacked = without(f.pass.Unacked, f.topic)
	j.touch(f.pass)
}
