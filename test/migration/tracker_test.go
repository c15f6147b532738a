package migration

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// tracker counts how often each message was received, to detect losses and duplicates. mu guards
// the fields that follow it.
type tracker struct {
	t        *testing.T
	mu       sync.Mutex
	sent     map[string]int // number of messages sent, by kind
	received map[string]map[string]int
	changed  chan struct{} // closed and replaced whenever a message is received
}

func newTracker(t *testing.T) *tracker {
	return &tracker{t: t, sent: map[string]int{}, received: map[string]map[string]int{}, changed: make(chan struct{})}
}

// next returns the body of the next message of a kind, and records that the message must arrive.
func (tr *tracker) next(kind string) string {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.sent[kind]++
	return fmt.Sprintf("%s %d", kind, tr.sent[kind])
}

func (tr *tracker) recordReceived(kind, body string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if tr.received[kind] == nil {
		tr.received[kind] = map[string]int{}
	}
	tr.received[kind][body]++
	close(tr.changed)
	tr.changed = make(chan struct{})
}

// count returns how many messages of a kind were sent and how many distinct ones were received, and
// a channel that is closed when the next message is received.
func (tr *tracker) count(kind string) (sent, received int, changed <-chan struct{}) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.sent[kind], len(tr.received[kind]), tr.changed
}

// await blocks until want distinct messages of a kind have been received.
func (tr *tracker) await(kind string, want int) {
	tr.t.Helper()
	for timeout := time.After(client.Timeout); ; {
		_, received, changed := tr.count(kind)
		if received >= want {
			return
		}
		select {
		case <-changed:
		case <-timeout:
			tr.t.Fatalf("%s: timed out with %d of %d messages; still waiting for %v", kind, received, want, tr.missing(kind))
		}
	}
}

// missing returns up to ten messages that were sent but not received.
func (tr *tracker) missing(kind string) (all []string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for n := 1; n <= tr.sent[kind] && len(all) < 10; n++ {
		if body := fmt.Sprintf("%s %d", kind, n); tr.received[kind][body] == 0 {
			all = append(all, body)
		}
	}
	return all
}

// duplicates returns the messages that were received more than once.
func (tr *tracker) duplicates() (all []string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for _, received := range tr.received {
		for body, times := range received {
			if times > 1 {
				all = append(all, fmt.Sprintf("%s (%d times)", body, times))
			}
		}
	}
	slices.Sort(all)
	return all
}
