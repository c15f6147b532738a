package queue

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// naiveQueue is the reference model that the real queue is compared with: a slice of messages and a
// slice of consumers. It predicts which messages are delivered and in what order, but not which
// consumer receives each.
type naiveQueue struct {
	now            time.Duration
	messages       []*naiveMessage // in queue order, without settled messages
	consumers      []*naiveConsumer
	deadLetters    []string
	hasDLX         bool          // the queue has a dead-letter exchange
	ttl            time.Duration // x-message-ttl
	maxLength      int           // negative means no limit
	maxBytes       int
	overflow       string
	quorum         bool
	rules43        bool
	retry          time.Duration   // first delay after basic.nack; 0 disables delayed retry
	expireAnywhere bool            // x-expire-anywhere
	singleActive   bool            // x-single-active-consumer
	active         *naiveConsumer  // the single active consumer
	yielding       bool            // the active consumer is yielding and receives nothing
	maxPriority    int             // x-max-priority
	deliveryLimit  int             // x-delivery-limit; negative means no limit
	front          []*naiveMessage // quorum queues: messages requeued at the head
	step           int             // logical clock that orders requeues and deliveries
	serial         int             // serial number of the newest message
	keys           *naiveKeys      // nil if deduplication is off
	atLeastOnce    bool            // dead letters stay until a queue accepts them
	lastAccepted   time.Duration   // when a dead letter was last accepted
}

const never = time.Hour

func newNaive(rules Rules, args message.Table) *naiveQueue {
	n := &naiveQueue{now: time.Second, ttl: never, maxLength: -1, maxBytes: -1, deliveryLimit: -1}
	for _, f := range args {
		switch f.Name {
		case "x-dead-letter-exchange":
			n.hasDLX = true
		case "x-message-ttl":
			n.ttl = time.Duration(f.Value.(int32)) * time.Millisecond
		case "x-max-length":
			n.maxLength = int(f.Value.(int32))
		case "x-max-length-bytes":
			n.maxBytes = int(f.Value.(int32))
		case "x-overflow":
			n.overflow = strings.TrimPrefix(f.Value.(string), "drop-head")
		case "x-single-active-consumer":
			n.singleActive = true
		case "x-delayed-retry-min":
			n.retry = time.Duration(f.Value.(int32)) * time.Millisecond
			if n.deliveryLimit < 0 {
				n.deliveryLimit = defaultRetryDeliveryLimit
			}
		case "x-expire-anywhere":
			n.expireAnywhere = true
		case "x-max-priority":
			n.maxPriority = int(f.Value.(int32))
		case "x-queue-type":
			n.quorum = f.Value == "quorum"
		case "x-delivery-limit":
			n.deliveryLimit = int(f.Value.(int32))
		case "x-dead-letter-strategy":
			n.atLeastOnce = f.Value == "at-least-once"
		}
	}
	if n.rules43 = n.quorum && rules == Rules43; n.rules43 {
		n.maxPriority = 31
	}
	n.keys = newNaiveKeys(args)
	n.atLeastOnce = n.atLeastOnce && n.quorum && n.hasDLX
	if keep, _ := args.Get("x-dead-letter-at-least-once"); keep == true {
		n.atLeastOnce = n.hasDLX
	}
	return n
}

type naiveMessage struct {
	body              string
	persistent        bool
	delivered         bool
	leaving           bool
	refused           bool
	due               time.Duration // end of its retry delay; 0 if it is not delayed
	serial            int
	priority          int
	count             int           // x-delivery-count
	acquired          int           // x-acquired-count; used only with rules43
	sentLogged        bool          // the log records it as delivered
	sentStep          int           // step of that delivery
	placement         placement     // quorum queues: placement at its last requeue
	after             int           // with placeBack, it follows all serials up to this one
	requeueStep       int           // step of its last requeue
	deadline          time.Duration // 0 means none
	consumer          *naiveConsumer
	key               string
	transient         bool   // the delivery mode of a message with a key, however the queue stores it
	republished       bool   // published by the broker
	reason            string // its dead-letter reason
	deadLetterRefused bool
	lastAttempt       time.Duration // time of the last dead-letter attempt; 0 if none since startup
	acceptedBy        []uint64      // queues that have accepted its dead letter
}

func (m *naiveMessage) ready() bool { return m.consumer == nil && !m.leaving && m.due == 0 }

func (m *naiveMessage) retrying() bool { return m.due != 0 && !m.leaving }

type naiveConsumer struct {
	c          *Consumer
	sink       *testSink
	prefetch   int
	priority   int32
	noAck      bool
	unacked    map[uint64]*naiveMessage
	last       uint64 // the highest delivery id
	lastServed int    // step of its last delivery

	hasLinkCredit bool
	limit         uint64 // of the link credit
}

// credit returns how many more messages the consumer can receive.
func (c *naiveConsumer) credit() int {
	switch {
	case c.hasLinkCredit:
		return int(c.limit - c.last)
	case c.noAck || c.prefetch == 0:
		return 1 << 30
	}
	return c.prefetch - len(c.unacked)
}

func (n *naiveQueue) head() *naiveMessage {
	for _, m := range n.front {
		if m.ready() {
			return m
		}
	}
	var head *naiveMessage
	for _, m := range n.messages {
		if m.ready() && (head == nil || m.priority > head.priority) {
			head = m
		}
	}
	return head
}

func (n *naiveQueue) remove(m *naiveMessage) {
	same := func(x *naiveMessage) bool { return x == m }
	n.messages, n.front = slices.DeleteFunc(n.messages, same), slices.DeleteFunc(n.front, same)
}

// assign marks m as unacked. The actual consumer is filled in when a sink reports the delivery.
func (n *naiveQueue) assign(m *naiveMessage) {
	m.consumer = unknownConsumer
	n.front = slices.DeleteFunc(n.front, func(x *naiveMessage) bool { return x == m })
}

// requeue requeues an unacked message.
func (n *naiveQueue) requeue(m *naiveMessage, cause requeueCause) {
	m.consumer = nil
	if n.rules43 {
		m.acquired++
	}
	if cause == causeReturn || cause == causeUnreceived || n.rules43 && (cause == causeNack || cause == causeRecover) {
		m.sentLogged, m.placement = false, placeBySeq
	} else if (n.quorum || n.deliveryLimit >= 0) && !n.countRequeue(m) {
		return
	}
	isDelayed := (cause == causeNack || cause == causeReturn) && n.retry > 0
	if (isDelayed || n.expireAnywhere) && m.deadline != 0 && m.deadline <= n.now {
		n.deadLetter(m, "expired")
		return
	}
	if isDelayed {
		m.due = n.now + time.Duration(max(m.count, 1))*n.retry
		if m.deadline != 0 {
			m.due = min(m.due, m.deadline)
		}
		m.placement = placeDelayed
		return
	}
	n.reinsert(m, cause >= causeRecover)
}

// reinsert puts a requeued message at its position in the order.
func (n *naiveQueue) reinsert(m *naiveMessage, byClient bool) {
	if !n.quorum {
		return
	}
	n.step++
	m.requeueStep, m.placement = n.step, placeFront
	if byClient && n.deliveryLimit < 0 && !n.rules43 {
		n.remove(m)
		m.placement, m.after = placeBack, n.serial
		n.messages = append(n.messages, m)
	} else {
		n.front = append(n.front, m)
	}
}

// resume makes the delayed messages that are due ready.
func (n *naiveQueue) resume() {
	for {
		var first *naiveMessage
		for _, m := range n.messages {
			if m.due != 0 && !m.leaving && m.due <= n.now &&
				(first == nil || m.due < first.due || m.due == first.due && m.serial < first.serial) {
				first = m
			}
		}
		if first == nil {
			return
		}
		if first.deadline != 0 && first.deadline <= n.now {
			n.deadLetter(first, "expired") // the log still records it as delayed
		} else {
			first.due = 0
			n.reinsert(first, false)
		}
	}
}

// countRequeue counts a requeue and reports whether m may be delivered again.
func (n *naiveQueue) countRequeue(m *naiveMessage) bool {
	if n.deliveryLimit >= 0 && m.count == n.deliveryLimit {
		n.deadLetter(m, "delivery_limit")
		return false
	}
	m.count++
	m.sentLogged, m.placement = false, placeBySeq
	return true
}

// restart reorders the surviving messages as recovery does.
func (n *naiveQueue) restart() {
	n.front = nil
	var front [3][]*naiveMessage // in order: already at the front, retry due, unacked
	slices.SortFunc(n.messages, func(a, b *naiveMessage) int { return a.serial - b.serial })
	for _, m := range slices.Clone(n.messages) {
		switch isDue := m.due != 0 && m.due <= n.now; {
		case m.deadLetterRefused:
			m.lastAttempt, m.acceptedBy = 0, nil
			n.deadLetter(m, m.reason)
		case isDue:
			m.due, m.requeueStep = 0, int(m.due)
			front[1] = append(front[1], m)
		case m.sentLogged && (n.quorum || n.deliveryLimit >= 0):
			if n.rules43 {
				m.acquired++
			}
			if m.requeueStep = m.sentStep; n.countRequeue(m) {
				front[2] = append(front[2], m)
			}
		case m.placement == placeFront && m.due == 0:
			front[0] = append(front[0], m)
		}
	}
	if !n.quorum {
		return
	}
	for _, ms := range front {
		slices.SortStableFunc(ms, func(a, b *naiveMessage) int { return a.requeueStep - b.requeueStep })
		for _, m := range ms {
			n.reinsert(m, false)
		}
	}
	slices.SortStableFunc(n.messages, (*naiveMessage).compare)
}

// compare orders messages by serial number, except for those requeued at the back.
func (m *naiveMessage) compare(o *naiveMessage) int {
	mAt, mLast := m.position()
	oAt, oLast := o.position()
	return cmp.Or(cmp.Compare(mAt, oAt), cmp.Compare(mLast, oLast))
}

func (m *naiveMessage) position() (at, step int) {
	if m.placement == placeBack {
		return m.after, m.requeueStep
	}
	return m.serial, 0
}

func (n *naiveQueue) deadLetter(m *naiveMessage, why string) {
	if n.hasDLX {
		m.leaving, m.reason = true, why
		n.deadLetters = append(n.deadLetters, m.body+" "+why)
	} else {
		n.remove(m)
	}
}

func (n *naiveQueue) expire() {
	for n.expireAnywhere {
		var first *naiveMessage
		for _, m := range n.messages {
			ready := m.ready() && m.deadline != 0 && m.deadline <= n.now
			if ready && (first == nil || m.deadline < first.deadline ||
				m.deadline == first.deadline && m.serial < first.serial) {
				first = m
			}
		}
		if first == nil {
			return
		}
		n.deadLetter(first, "expired")
	}
	for m := n.head(); m != nil && m.deadline != 0 && m.deadline <= n.now; m = n.head() {
		n.deadLetter(m, "expired")
	}
}

// tick is expire for a timer tick. With rules43, it also checks the head of each priority.
func (n *naiveQueue) tick() {
	n.expire()
	if !n.rules43 || n.expireAnywhere {
		return
	}
	for p := range n.maxPriority + 1 {
		for _, m := range slices.Clone(n.messages) {
			if !m.ready() || m.priority != p || slices.Contains(n.front, m) {
				continue
			}
			if m.deadline == 0 || m.deadline > n.now {
				break
			}
			n.deadLetter(m, "expired")
		}
	}
}

// credit returns how many more messages the consumers can receive.
func (n *naiveQueue) credit() (credit int) {
	for _, c := range n.consumers {
		if n.singleActive && (c != n.active || n.yielding) {
			continue
		}
		credit = min(credit+c.credit(), 1<<30)
	}
	return credit
}

// activate chooses the single active consumer if there is none or the current one must yield.
func (n *naiveQueue) activate() {
	if slices.Contains(n.consumers, n.active) {
		higher := func(c *naiveConsumer) bool { return c.priority > n.active.priority }
		if n.yielding = n.rules43 && slices.ContainsFunc(n.consumers, higher); !n.yielding ||
			len(n.active.unacked) > 0 {
			return
		}
	}
	n.active, n.yielding = nil, false
	for _, c := range n.consumers {
		if n.active == nil || c.priority > n.active.priority {
			n.active = c
		}
	}
}

// unknownConsumer marks a message that is assigned to a consumer that is not known yet.
var unknownConsumer = &naiveConsumer{}

// dispatch assigns up to credit messages from the head and returns them.
func (n *naiveQueue) dispatch(credit int) (out []*naiveMessage) {
	for ; credit > 0; credit-- {
		n.expire()
		m := n.head()
		if m == nil {
			break
		}
		n.assign(m)
		out = append(out, m)
	}
	return out
}

// serve dispatches after a requeue. A quorum queue dispatches before it enforces its length limit,
// and a classic queue afterwards.
func (n *naiveQueue) serve() (out []*naiveMessage) {
	if !n.quorum {
		n.trim()
	}
	out = n.dispatch(n.credit())
	n.trim()
	return out
}

// exceedsLimit reports whether the given number of extra messages and bytes would exceed the length
// limit.
func (n *naiveQueue) exceedsLimit(more, size int) bool {
	for _, m := range n.messages {
		if m.ready() || m.retrying() && n.overflow != "" ||
			m.leaving && n.atLeastOnce && n.overflow == "reject-publish" {
			more++
			size += len(m.body)
		}
	}
	return n.maxLength >= 0 && more > n.maxLength || n.maxBytes >= 0 && size > n.maxBytes
}

func (n *naiveQueue) trim() {
	if n.overflow != "" || !n.exceedsLimit(0, 0) {
		return
	}
	for m := n.head(); m != nil && n.exceedsLimit(0, 0); m = n.head() {
		n.deadLetter(m, "maxlen")
	}
	n.expire()
}

func (n *naiveQueue) publish(m *naiveMessage, credit int) []*naiveMessage {
	if n.keys != nil && m.key != "" && !m.republished {
		if dup, _ := n.keys.isDuplicate(n, m.key, m.transient); dup {
			return nil
		}
	}
	if n.overflow != "" && n.exceedsLimit(1, len(m.body)) {
		m.refused = true
		if n.overflow == "reject-publish-dlx" && n.hasDLX {
			m.persistent, m.refused, m.key = m.persistent && m.republished, !m.republished, ""
			n.messages = append(n.messages, m)
			n.deadLetter(m, "maxlen")
		}
		return nil
	}
	if n.keys != nil && m.key != "" {
		n.keys.published = append(n.keys.published, naiveKey{m.key, n.now, m, false})
	}
	wasEmpty := n.head() == nil
	n.messages, n.serial = append(n.messages, m), m.serial
	if wasEmpty && credit > 0 {
		n.assign(m)
		return []*naiveMessage{m}
	}
	n.trim()
	if m.deadline != 0 {
		n.expire()
	}
	return nil
}

func (n *naiveQueue) counts() (ready, unacked int) {
	for _, m := range n.messages {
		switch {
		case m.leaving || m.due != 0:
		case m.consumer == nil:
			ready++
		default:
			unacked++
		}
	}
	return ready, unacked
}
