package queue

import (
	"fmt"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// naiveKeys is the reference model for deduplication. It lists every keyed message that the queue
// has ever accepted.
type naiveKeys struct {
	size      int           // x-cache-size; 0 if not set
	ttl       time.Duration // x-cache-ttl; 0 if not set
	published []naiveKey
}

type naiveKey struct {
	key     string
	at      time.Duration
	message *naiveMessage
	lost    bool // its message was transient and the queue restarted, so the key may be forgotten
}

func newNaiveKeys(args message.Table) *naiveKeys {
	d := readArguments(args).Dedup
	if !d.Enabled {
		return nil
	}
	return &naiveKeys{size: int(d.Size), ttl: d.TTL}
}

// isDuplicate reports whether a message with the key is a duplicate, and whether the model is
// certain of that. Without a window, it is a duplicate while another message with the key can still be
// delivered. With a window, it is a duplicate if the key is within the size and age limits. A
// transient message never replaces a persistent one.
func (k *naiveKeys) isDuplicate(n *naiveQueue, key string, transient bool) (dup, certain bool) {
	if k.size == 0 && k.ttl == 0 {
		return slices.ContainsFunc(n.messages, func(m *naiveMessage) bool {
			expired := m.consumer == nil && m.deadline != 0 && m.deadline <= n.now
			return m.key == key && !m.leaving && !expired && (transient || !m.transient)
		}), true
	}
	certain = true
	kept, lost := 0, 0 // keys published after c
	for _, c := range slices.Backward(k.published) {
		if k.size > 0 && kept >= k.size || k.ttl > 0 && c.at+k.ttl <= n.now {
			break
		}
		if c.key == key && (transient || !c.message.transient) {
			if !c.lost && (k.size == 0 || kept+lost < k.size) {
				return true, true
			}
			certain = false
		}
		if c.lost {
			lost++
		} else {
			kept++
		}
	}
	return false, certain
}

// restart marks the keys of transient messages as possibly lost.
func (k *naiveKeys) restart(n *naiveQueue) {
	for i := range k.published {
		k.published[i].lost = k.published[i].lost || !k.published[i].message.persistent
	}
}

// assignKey usually gives a message a key, provided that the model can predict the outcome.
func (p *modelRunner) assignKey(m *Message, nm *naiveMessage) {
	key := fmt.Sprint("k", p.r.IntN(6))
	nm.persistent, nm.transient = nm.persistent && p.durable, !m.Persistent
	if _, certain := p.model.keys.isDuplicate(p.model, key, nm.transient); !certain || p.r.IntN(4) == 0 {
		return
	}
	nm.key, nm.republished = key, p.r.IntN(6) == 0
	m.Props, m.Republished = keyedMessage("", key).Props, nm.republished
}

// handleDeadLetters processes the pending dead letters according to the queue's strategy.
func (p *modelRunner) handleDeadLetters() {
	if p.model.atLeastOnce {
		p.publishDeadLetters()
	} else {
		p.takeDeadLetters()
	}
}

// publishDeadLetters publishes dead letters to two queues, either of which may be full. New dead
// letters must arrive in order, and retries must not arrive early.
func (p *modelRunner) publishDeadLetters() {
	open := [2]bool{p.r.IntN(2) == 0, p.r.IntN(2) == 0}
	p.logStep("targets %v", open)
	for i, q := range p.targets {
		full := int64(0)
		s := Settings{MaxLength: &full, Overflow: "reject-publish"}
		if open[i] {
			s = Settings{}
		}
		q.Configure(s)
	}
	early := p.noRetryDue()
	for tasks := p.q.TakeTasks(3); len(tasks) > 0; tasks = p.q.TakeTasks(3) {
		b := NewBatch()
		for i := range tasks {
			p.publishDeadLetter(b, &tasks[i], open, early)
		}
		b.Commit(p.log)
	}
	if len(p.model.deadLetters) > 0 {
		p.fail("missing dead letters: %v", p.model.deadLetters)
	}
	p.checkCounts()
}

// noRetryDue reports whether it is too early for any retry: every pending dead letter was refused
// less than a second ago, and none has been accepted since.
func (p *modelRunner) noRetryDue() bool {
	for _, m := range p.model.messages {
		if m.lastAttempt != 0 && (m.lastAttempt+time.Second <= p.model.now || p.model.lastAccepted >= m.lastAttempt) {
			return false
		}
	}
	return true
}

func (p *modelRunner) publishDeadLetter(b *Batch, o *Task, open [2]bool, early bool) {
	got := string(o.Content.Body) + " " + o.Reason
	at := slices.IndexFunc(p.model.messages,
		func(m *naiveMessage) bool { return m.leaving && m.body+" "+m.reason == got })
	if o.Kind != TaskDeadLetter || at < 0 {
		p.fail("dead letter %q kind %d", got, o.Kind)
	}
	m := p.model.messages[at]
	switch {
	case m.lastAttempt == 0 && (len(p.model.deadLetters) == 0 || p.model.deadLetters[0] != got):
		p.fail("dead letter %q, want %v", got, p.model.deadLetters)
	case m.lastAttempt == 0:
		p.model.deadLetters = p.model.deadLetters[1:]
	case early:
		p.fail("dead letter %q was retried too early, after %v", got, p.model.now-m.lastAttempt)
	}
	if !slices.Equal(o.AcceptedBy, m.acceptedBy) {
		p.fail("dead letter %q: accepted by %v, want %v", got, o.AcceptedBy, m.acceptedBy)
	}
	routed, refused := len(m.acceptedBy) > 0, false
	for i, q := range p.targets {
		// as if the routes to the queue were in doubt at the moment
		if slices.Contains(m.acceptedBy, q.opt.ID) || p.r.IntN(4) == 0 {
			continue
		}
		b.Publish(Message{Content: o.Content, TTL: -1}, []*Queue{q})
		if routed = true; open[i] {
			m.acceptedBy = append(m.acceptedBy, q.opt.ID)
		} else {
			refused = true
		}
	}
	if !routed {
		o.Obstacle = ParkedTargetDown
	}
	b.FinishDeadLetterIfAccepted(p.q, o, routed)
	if m.deadLetterRefused, m.lastAttempt = true, p.model.now; routed && !refused {
		p.model.remove(m)
		p.model.lastAccepted = p.model.now
	}
}

// waitForTargets checks that every pending dead letter is retried within 30 seconds.
func (p *modelRunner) waitForTargets() {
	p.advance(31 * time.Second)
	p.publishDeadLetters()
	for _, m := range p.model.messages {
		if m.leaving && m.lastAttempt != p.model.now {
			p.fail("dead letter %s was not retried", m.body)
		}
	}
}

// drainDeadLetters retries until all dead letters are accepted.
func (p *modelRunner) drainDeadLetters() {
	if p.handleDeadLetters(); !p.model.atLeastOnce {
		return
	}
	for range 100 {
		p.waitForTargets()
		if !slices.ContainsFunc(p.model.messages, func(m *naiveMessage) bool { return m.leaving }) {
			return
		}
	}
	p.fail("dead letters were never accepted")
}
