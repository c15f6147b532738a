package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// retainedName is the name of the probe in the summary, and for -omit.
const retainedName = "load.retained"

// retainedHistory records the retained messages of a run. Their payloads are increasing numbers, and each topic is
// published through only one node. A topic must have its last acknowledged number, or an unacknowledged one: a
// message without a PUBACK may be stored at any later time.
type retainedHistory struct {
	mu             sync.Mutex // guards the following
	published      int
	acknowledged   map[string]int // by topic: the last number
	unacknowledged map[int]string // the topic of each number that has no PUBACK
}

// beginRetained adds the probe of retained messages, unless -omit leaves it out. It retains the first messages
// immediately, so that their state queue has its replicas before the first fault.
func (f *faultRun) beginRetained() {
	if f.omits(retainedName) {
		return
	}
	h := &retainedHistory{acknowledged: map[string]int{}, unacknowledged: map[int]string{}}
	h.awaitProgress(f)
	f.probes = append(f.probes, h.probe)
}

// retain publishes the next number, and waits for its PUBACK.
func (h *retainedHistory) retain(c *mqttConn, topic string) error {
	h.mu.Lock()
	h.published++
	number := h.published
	h.unacknowledged[number] = topic
	h.mu.Unlock()
	p := retainedPublish(topic, strconv.Itoa(number))
	p.ID = 1
	if _, err := c.request(p, mqtttest.Puback); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.acknowledged[topic] = number
	delete(h.unacknowledged, number)
	return nil
}

// probe retains messages through every node during a step. It moves to the next topic after three messages, because
// overwriting a topic after the fault would hide a loss. The check includes the topics of earlier steps.
func (h *retainedHistory) probe(ctx, running context.Context, f *faultRun) func() error {
	before := maps.Clone(h.acknowledged)
	var publishers sync.WaitGroup
	for node := range f.urls {
		publishers.Add(1)
		f.clients.Go(func() {
			defer publishers.Done()
			for sent := 0; pauseFor(running, 100*time.Millisecond); {
				_ = withCleanMQTT(ctx, f.t, f.urls, node, "retainer", func(c *mqttConn) (err error) { // connects again
					for ; err == nil && pauseFor(running, 50*time.Millisecond); sent++ {
						err = h.retain(c, fmt.Sprintf("load/retained/%d/%d", node, sent/3))
					}
					return err
				})
			}
		})
	}
	return func() (err error) {
		publishers.Wait()
		if f.restoredAll { // the backups may lack any message of this step
			for topic, number := range h.acknowledged {
				if number != before[topic] {
					delete(h.acknowledged, topic)
				}
			}
		}
		h.awaitProgress(f)
		for node := range f.urls {
			err = errors.Join(err, h.check(node, readRetained(f, node)))
		}
		f.probed[retainedName] += len(h.acknowledged)
		return err
	}
}

// awaitMQTT repeats work on new connections to a node until it succeeds.
func (f *faultRun) awaitMQTT(what string, node int, work func(c *mqttConn) error) {
	f.t.Helper()
	f.await(fmt.Sprintf("n%d %s", node, what), func() error {
		ctx, cancel := context.WithTimeout(f.t.Context(), 30*time.Second)
		defer cancel()
		return withCleanMQTT(ctx, f.t, f.urls, node, "checker", work)
	})
}

// awaitProgress waits until every node has acknowledged a new retained message.
func (h *retainedHistory) awaitProgress(f *faultRun) {
	for node := range f.urls {
		f.awaitMQTT("retains a message", node, func(c *mqttConn) error {
			return h.retain(c, fmt.Sprintf("load/retained/%d/recovered", node))
		})
	}
}

// readRetained returns the payloads that a new subscription gets, by topic. They precede any live message.
func readRetained(f *faultRun, node int) (payloads map[string]string) {
	const end = "load/retained/end"
	f.awaitMQTT("sends the retained messages", node, func(c *mqttConn) error {
		payloads = map[string]string{}
		if err := c.subscribe("load/retained/#", 0); err != nil {
			return err
		}
		if err := c.write(mqtttest.Packet{Type: mqtttest.Publish, Topic: end}); err != nil {
			return err
		}
		for {
			p, err := c.read(mqtttest.Publish)
			if err != nil || p.Topic == end {
				return err
			}
			if p.Retain {
				payloads[p.Topic] = p.Payload
			}
		}
	})
	return payloads
}

// check compares what a node has sent with the history. No publisher may be running.
func (h *retainedHistory) check(node int, payloads map[string]string) error {
	var wrong []string
	for topic, want := range h.acknowledged {
		if got, _ := strconv.Atoi(payloads[topic]); got != want && h.unacknowledged[got] != topic {
			wrong = append(wrong, fmt.Sprintf("%s is %q, want %d", topic, payloads[topic], want))
		}
	}
	if len(wrong) > 0 {
		return fmt.Errorf("n%d lacks the last acknowledged message of %d retained topics: %q",
			node, len(wrong), wrong[:min(len(wrong), 5)])
	}
	return nil
}
