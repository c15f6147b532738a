package queue

import (
	"cmp"
	"math"
	"slices"
)

// naiveWorkQueue is the reference model of the work queue features. It keeps one list of messages,
// and searches it for every decision. Times are in milliseconds.
type naiveWorkQueue struct {
	WorkSettings
	quorum, deadLetter            bool
	ttl, retryDelay               int64 // 0 means none
	maxLength                     int   // 0 means none
	rejectPublish, countsRequeues bool

	now        int64
	fellDue    bool           // the length limit waits for the next dispatch
	recovering bool           // expiry waits for the length limit
	messages   []*workMessage // in publish order
	bucket     naiveBucket
	groups     map[string]*naiveGroup
	newGroup   naiveBucket // the bucket of a key that is not in groups
	served     uint64
	requests   []*workMessage    // pending cancellations
	results    map[string]string // history copies that have not been checked yet, by body
	dying      map[string]string // results of dead letters that have not been accepted yet
	dead       []string          // all those dead letters, oldest first
	resumed    int               // how many of them a restart has interrupted; they now count as waiting
}

type workStatus int

const (
	isReady workStatus = iota
	isUnacked
	isRetrying
	isScheduled
	isReserved
	isCancelling
)

type workMessage struct {
	body, key, id  string                             // id is "" if the message is unindexed
	stored         struct{ key, id, grouping string } // as published
	seq            uint64
	priority       int
	status         workStatus
	wake, deadline int64
	backlog        bool
	atFront        bool // a quorum queue has requeued it
	requeues       int
	consumer       *workConsumer
	deliveryID     uint64
}

type naiveGroup struct {
	bucket  naiveBucket
	current *workMessage
	served  uint64
}

// naiveBucket counts the tokens that a bucket lacks, in units of 1/Period token.
type naiveBucket struct{ lacking, at int64 }

func (b *naiveBucket) has(r Rate, now int64) bool {
	b.lacking, b.at = max(b.lacking-(now-b.at)*r.Count, 0), now
	return r.Count == 0 || b.lacking <= (r.Burst-1)*r.Period.Milliseconds()
}

func (b *naiveBucket) take(r Rate) { b.lacking += r.Period.Milliseconds() }

func emptyNaiveBucket(r Rate, now int64) naiveBucket {
	return naiveBucket{r.Burst * r.Period.Milliseconds(), now}
}

func (n *naiveWorkQueue) ordered() bool { return n.GroupBy != "" && n.GroupMode != GroupFair }

// grouping identifies the settings whose change turns all messages into a backlog.
func (n *naiveWorkQueue) grouping() string {
	if n.GroupBy == "" {
		return ""
	}
	return cmp.Or(n.GroupMode, GroupOrdered)
}

// deriveKeys gives messages their stored keys if the settings are those of their publication. The keys thus depend
// only on the settings and the messages, and never on earlier settings or on a restart.
func (n *naiveWorkQueue) deriveKeys() {
	backlog := false
	for _, m := range slices.Backward(n.messages) {
		backlog = backlog || m.stored.grouping != n.grouping()
		if m.id = m.stored.id; n.IDBy == "" {
			m.id = ""
		}
		if m.backlog && !backlog {
			m.key = m.stored.key
			n.rejoin(m)
		}
		if m.backlog = backlog; backlog {
			m.key = ""
		}
	}
}

// rejoin notes that m has left the backlog. It must be called for newer messages first.
func (n *naiveWorkQueue) rejoin(m *workMessage) {
	g := n.group(m.key)
	if len(n.inGroup(m.key)) == 1 {
		n.served++
		g.served = n.served
	}
	if m.status == isUnacked || m.requeues > 0 {
		g.current = m
	}
}

func (n *naiveWorkQueue) group(key string) *naiveGroup {
	if n.groups[key] == nil {
		n.groups[key] = &naiveGroup{bucket: n.newGroup}
	}
	return n.groups[key]
}

func (n *naiveWorkQueue) filter(keep func(m *workMessage) bool) (all []*workMessage) {
	for _, m := range n.messages {
		if keep(m) {
			all = append(all, m)
		}
	}
	return all
}

func (n *naiveWorkQueue) withStatus(s ...workStatus) []*workMessage {
	return n.filter(func(m *workMessage) bool { return slices.Contains(s, m.status) })
}

func (n *naiveWorkQueue) inGroup(key string, s ...workStatus) []*workMessage {
	return n.filter(func(m *workMessage) bool { return m.key == key && (s == nil || slices.Contains(s, m.status)) })
}

// publish adds m unless a limit refuses it. due and expiration are 0 if m has none.
func (n *naiveWorkQueue) publish(m *workMessage, due, expiration int64) (accepted bool) {
	if n.GroupBy == "" {
		m.key = ""
	}
	inGroup := len(n.inGroup(m.key, isReady, isScheduled, isReserved, isCancelling))
	if !n.ordered() { // the retry of an ordered group is still in flight
		inGroup += len(n.inGroup(m.key, isRetrying))
	}
	if m.key != "" && n.GroupMaxLength > 0 && inGroup >= int(n.GroupMaxLength) ||
		n.rejectPublish && n.maxLength > 0 && len(n.messages)-len(n.withStatus(isUnacked)) >= n.maxLength {
		return false
	}
	if m.wake, m.deadline = n.now, math.MaxInt64; n.ScheduleHeader != "" && due > n.now {
		m.wake, m.status = due, isScheduled
	}
	if n.ttl > 0 {
		m.deadline = m.wake + n.ttl
	}
	if expiration > 0 {
		m.deadline = min(m.deadline, n.now+expiration)
	}
	if n.IDBy == "" {
		m.id = ""
	}
	m.stored.key, m.stored.id, m.stored.grouping = m.key, m.id, n.grouping()
	if len(n.inGroup(m.key)) == 0 {
		n.served++
		n.group(m.key).served = n.served
	}
	n.messages = append(n.messages, m)
	return true
}

// remove removes m with a result, which is "" for a purge or a move.
func (n *naiveWorkQueue) remove(m *workMessage, result string) {
	n.messages = slices.DeleteFunc(n.messages, func(x *workMessage) bool { return x == m })
	if g := n.group(m.key); g.current == m {
		g.current = nil
		for _, x := range slices.Backward(n.inGroup(m.key)) {
			if x.status == isUnacked || x.requeues > 0 {
				g.current = x
			}
		}
	}
	n.deriveKeys()
	isDead := n.deadLetter && result != "" && result != "acked" && result != "cancelled"
	if isDead {
		n.dead = append(n.dead, m.body)
	}
	switch {
	case result == "" || n.HistoryStream == "":
	case isDead:
		n.dying[m.body] = result
	default:
		n.results[m.body] = result
	}
}

func (n *naiveWorkQueue) requeue(m *workMessage, delayed bool) {
	m.consumer, m.status, m.atFront = nil, isReady, n.quorum && n.GroupBy == ""
	if n.countsRequeues {
		m.requeues++
	}
	if delayed && n.retryDelay > 0 {
		m.status, m.wake = isRetrying, n.now+n.retryDelay
	}
	if m.deadline <= n.now && !n.recovering {
		n.remove(m, "expired")
	}
}

// tick releases and expires messages.
func (n *naiveWorkQueue) tick(trim, hasCredit bool) {
	for _, m := range n.withStatus(isRetrying, isScheduled) {
		switch {
		case m.deadline <= n.now:
			n.remove(m, "expired")
		case m.wake <= n.now:
			m.atFront = m.status == isRetrying && n.quorum && n.GroupBy == ""
			m.status, n.fellDue = isReady, true
		}
	}
	if trim && !(n.fellDue && hasCredit) { // as in RabbitMQ, the length limit applies before expiry
		n.trim()
	}
	for _, m := range n.withStatus(isReady) {
		if m.deadline <= n.now {
			n.remove(m, "expired")
		}
	}
}

// trim enforces drop-head. The model uses it only where the head is the oldest ready message.
func (n *naiveWorkQueue) trim() {
	for ready := n.withStatus(isReady); n.maxLength > 0 && !n.rejectPublish && len(ready) > n.maxLength; {
		n.remove(ready[0], "maxlen")
		ready = ready[1:]
	}
}

// allows reports whether the group of the ready message m lets it be delivered.
func (n *naiveWorkQueue) allows(m *workMessage) bool {
	if m.key == "" {
		return true
	}
	g, inFlight := n.group(m.key), len(n.inGroup(m.key, isUnacked))
	switch {
	case !g.bucket.has(n.GroupRate, n.now):
		return false
	case !n.ordered():
		return n.GroupMaxInFlight == 0 || inFlight < int(n.GroupMaxInFlight)
	case len(n.inGroup(m.key, isUnacked, isRetrying)) > 0,
		slices.ContainsFunc(n.withStatus(isReady, isUnacked, isRetrying),
			func(m *workMessage) bool { return m.backlog }):
		return false
	case g.current != nil:
		return g.current == m
	}
	return n.inGroup(m.key, isReady, isReserved, isCancelling)[0] == m
}

// pick returns the next message, or nil. It leaves the order among the requeued messages of a quorum
// queue to the main model test, and prefers those that the real queue has delivered.
func (n *naiveWorkQueue) pick(delivered map[string]bool) *workMessage {
	all := n.filter(func(m *workMessage) bool { return m.status == isReady && n.allows(m) })
	if len(all) == 0 || n.MaxInFlight > 0 && len(n.withStatus(isUnacked)) >= int(n.MaxInFlight) {
		return nil
	}
	key := func(m *workMessage) []int {
		switch {
		case m.atFront && delivered[m.body]:
			return []int{-1000}
		case m.atFront:
			return []int{-999}
		case n.GroupMode == GroupFair && n.GroupBy != "":
			return []int{-m.priority, len(n.inGroup(m.key, isUnacked)), int(n.group(m.key).served)}
		}
		return []int{-m.priority}
	}
	return slices.MinFunc(all, func(a, b *workMessage) int {
		return cmp.Or(slices.Compare(key(a), key(b)), cmp.Compare(a.seq, b.seq))
	})
}

// dispatch returns the bodies that consumers with the given credit receive.
func (n *naiveWorkQueue) dispatch(credit int, delivered map[string]bool) (bodies []string) {
	for len(bodies) < credit {
		m := n.pick(delivered)
		if m == nil {
			break
		}
		if slices.ContainsFunc(n.requests, func(r *workMessage) bool { return r.id == m.id && r.seq > m.seq }) {
			m.status = isCancelling
			continue
		}
		if !n.bucket.has(n.Rate, n.now) {
			break
		}
		n.bucket.take(n.Rate)
		g := n.group(m.key)
		n.served++
		m.status, g.current, g.served = isUnacked, m, n.served
		g.bucket.take(n.GroupRate)
		bodies = append(bodies, m.body)
	}
	return bodies
}

// cancel cancels the messages with an ID that are older than seq.
func (n *naiveWorkQueue) cancel(id string, seq uint64) (cancelled, held int) {
	for _, m := range n.filter(func(m *workMessage) bool { return m.id == id && m.seq < seq }) {
		if m.status == isUnacked || m.status == isReserved {
			held++
		} else {
			cancelled++
			n.remove(m, "cancelled")
		}
	}
	return cancelled, held
}
