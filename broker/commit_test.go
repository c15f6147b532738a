package broker

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
)

// slowMeta is a metadata store whose commits finish when the test sends their result.
type slowMeta struct {
	noMeta
	started chan string // the keys of each transaction
	results chan error
}

func newSlowMeta() *slowMeta { return &slowMeta{started: make(chan string), results: make(chan error)} }

func (m *slowMeta) Commit(cs []meta.Change) error {
	var keys []string
	for _, c := range cs {
		keys = append(keys, string(c.Key))
	}
	m.started <- strings.Join(keys, " ")
	return <-m.results
}

func key(k string) []meta.Change { return []meta.Change{{Key: []byte(k), Value: []byte("v")}} }

// recordingCommitter is a committer that records its replies in order.
type recordingCommitter struct {
	*committer
	replies []string // read only while the committer is blocked
	errors  []error  // the arguments of OnError
}

func newRecordingCommitter(m Meta, log Log) *recordingCommitter {
	s := &recordingCommitter{}
	s.committer = newCommitter(Options{
		Meta: m, Log: log, Logger: slog.New(slog.DiscardHandler), OnError: func(err error) {
			s.errors = append(s.errors, err)
		},
	})
	s.start()
	return s
}

func (s *recordingCommitter) put(pos uint64, k string) {
	var cs []meta.Change
	if k != "" {
		cs = key(k)
	}
	reply := func(err error) { s.replies = append(s.replies, fmt.Sprint(k, ":", err)) }
	if !s.enqueue(pos, cs, reply) {
		reply(nil)
	}
}

func (s *recordingCommitter) expect(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	if !slices.Equal(s.replies, want) {
		t.Fatalf("replies %q, want %q", s.replies, want)
	}
}

// Changes that arrive while a transaction is being written are combined into the next one, and all
// replies keep their order.
func TestChangesAreCoalesced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSlowMeta()
		s := newRecordingCommitter(m, nil)
		s.put(0, "a")
		if got := <-m.started; got != "a" {
			t.Fatalf("stores %q, want a", got)
		}
		for _, k := range []string{"b", "", "c", "d"} { // "" has no change, and waits for the earlier ones
			s.put(0, k)
		}
		s.expect(t)
		m.results <- nil
		if got := <-m.started; got != "b c d" {
			t.Fatalf("stores %q, want b c d", got)
		}
		s.expect(t, "a:<nil>")
		if s.lastStored.Load() != 1 || s.currentTicket() != 5 {
			t.Fatalf("stored up to ticket %d of %d, want 1 of 5", s.lastStored.Load(), s.currentTicket())
		}
		m.results <- nil
		s.expect(t, "a:<nil>", "b:<nil>", ":<nil>", "c:<nil>", "d:<nil>")
		s.put(0, "") // nothing is pending
		if n := len(s.replies); n != 6 {
			t.Fatal("no immediate reply although nothing is pending")
		}
		if s.close(); s.lastStored.Load() != s.currentTicket() {
			t.Fatalf("stored up to %d of %d", s.lastStored.Load(), s.currentTicket())
		}
	})
}

// close stores the pending changes, even if a transaction is in progress.
func TestCloseStoresPendingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSlowMeta()
		s := newRecordingCommitter(m, nil)
		s.put(0, "a")
		<-m.started
		s.put(0, "b")
		closed := make(chan bool)
		go func() { // exits when b is stored
			s.close()
			close(closed)
		}()
		m.results <- nil
		if got := <-m.started; got != "b" {
			t.Fatalf("stores %q, want b", got)
		}
		select {
		case <-closed:
			t.Fatal("closed before b is stored")
		default:
		}
		m.results <- nil
		<-closed
		s.expect(t, "a:<nil>", "b:<nil>")
	})
}

// A queue's tombstone is durable before the queue is removed from the metadata.
func TestChangesWaitForTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, log := newSlowMeta(), &stepLog{}
		s := newRecordingCommitter(m, log)
		s.put(0, "first")
		<-m.started
		s.put(100, "a")
		s.put(50, "")
		m.results <- nil
		synctest.Wait()
		for _, end := range []uint64{0, 51, 100} { // none of these covers position 100
			log.sync(end)
			s.expect(t, "first:<nil>")
			select {
			case got := <-m.started:
				t.Fatalf("stores %q when the log is durable below %d", got, end)
			default:
			}
		}
		log.sync(101)
		if got := <-m.started; got != "a" {
			t.Fatalf("stores %q, want a", got)
		}
		m.results <- nil
		s.expect(t, "first:<nil>", "a:<nil>", ":<nil>")
		s.close()
	})
}

// After an error the committer stores nothing, because a later change may depend on the lost one,
// as a binding depends on its queue.
func TestNothingIsStoredAfterAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSlowMeta()
		s := newRecordingCommitter(m, nil)
		s.put(0, "queue")
		<-m.started
		s.put(0, "binding")
		full := errors.New("disk full")
		m.results <- full
		s.expect(t, "queue:disk full", "binding:disk full")
		s.put(0, "other")
		s.put(0, "")
		s.expect(t, "queue:disk full", "binding:disk full", "other:disk full", ":disk full")
		if !slices.Equal(s.errors, []error{full}) {
			t.Fatalf("reported %v, want the first error once", s.errors)
		}
		if s.lastStored.Load() != 0 {
			t.Fatal("the failed change counts as stored, so messages in its queue would be confirmed")
		}
		s.close()
	})
}

// A deletion that waits for a failed log gets an error, and close returns.
func TestFailedLogFailsWaitingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRecordingCommitter(newSlowMeta(), &stepLog{})
		s.put(100, "a")
		s.expect(t)
		s.fail()
		s.expect(t, "a:the message store has failed")
		s.put(100, "b")
		s.fail() // a second call has no effect
		s.close()
		s.expect(t, "a:the message store has failed", "b:the message store has failed")
	})
}

// Changes that the cluster has already committed are stored lazily, unless a caller waits for them.
func TestPeerChangesAreStoredLazily(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSlowMeta()
		s := newRecordingCommitter(m, nil)
		expect := func(want string, after time.Duration) {
			t.Helper()
			began := time.Now()
			if got := <-m.started; got != want || time.Since(began) != after {
				t.Fatalf("stores %q after %v, want %q after %v", got, time.Since(began), want, after)
			}
			m.results <- nil
			synctest.Wait()
		}
		followed := string(meta.AppliedIndex(1).Key)
		s.decide(s.trackPeerChanges(key("a")), 1)
		expect("a "+followed, 0)
		s.decide(s.trackPeerChanges(key("b")), 2)
		s.decide(s.trackPeerChanges(key("c")), 3)
		expect("b c "+followed, lazyCommitInterval)
		s.decide(s.trackPeerChanges(key("d")), 4)
		s.whenStored(s.currentTicket(), func() { s.replies = append(s.replies, "d") })
		expect("d "+followed, 0)
		s.expect(t, "d")
		s.decide(s.trackPeerChanges(key("e")), 5)
		go s.close() // returns when e is stored
		expect("e "+followed, 0)
	})
}
