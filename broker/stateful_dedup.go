package broker

import (
	"bytes"
	"container/list"
	"crypto/sha256"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

const (
	dedupHeader = "x-deduplication-header"
	dedupTTLKey = "x-cache-ttl"
)

// dedup caches the keys of an x-message-deduplication exchange, with a TTL and a size limit. A key
// is added as soon as its message is routed, and removed again if the message is unroutable or refused.
//
// With x-cache-persistence "disk", the keys are also stored in the exchange's backing queue. Each
// key is written in the same batch as its message.
type dedup struct {
	statefulDefaults
	maxKeys    int64
	ttl        time.Duration // 0 means that keys stay until they are evicted
	clock      monotonicClock
	backing    *backingQueue // nil if the keys are in memory only
	duplicates atomic.Uint64 // duplicates dropped since startup

	mu      sync.Mutex // guards the following fields; taken after a queue's mutex
	cond    *sync.Cond // broadcast when a key is committed or the backing queue delivers
	entries map[string]*dedupEntry
	order   list.List // *dedupEntry values, oldest first
	stale   []uint64  // delivery ids of the records of removed keys

	migrating bool // keys are in flight to the state queue
	dedupExpiry
}

// dedupEntry is one key in the cache.
type dedupEntry struct {
	key        string
	expiresAt  int64  // in nanoseconds of dedup.clock
	deliveryID uint64 // delivery id of its record in the backing queue; 0 until it is delivered
	pos        uint64 // log position of its message, once committed
	committed  bool
	failed     bool // not all queues have its message, so its duplicates get a nack
	transient  bool // its message is transient, and so does not replace a persistent one
	forgotten  bool
	element    *list.Element
}

// dedupMark records the key of a message whose batch is not committed yet. fresh is true for the
// first message with the key. Later messages are duplicates, and their confirms wait for the first
// message's commit.
type dedupMark struct {
	d     *dedup
	entry *dedupEntry
	fresh bool
	tag   uint32 // the message's tag in its batch
}

const neverExpires = math.MaxInt64

// newKeyCache returns an empty cache that is in memory only.
func (b *Broker) newKeyCache(def *meta.Exchange) *dedup {
	d := &dedup{entries: map[string]*dedupEntry{}}
	d.clock.start(b.opt.Clock)
	d.cond = sync.NewCond(&d.mu)
	d.maxKeys = intArgument(def.Arguments, "x-cache-size")
	d.ttl = queue.Milliseconds(intArgument(def.Arguments, dedupTTLKey))
	return d
}

func (b *Broker) newDedup(def *meta.Exchange) (*dedup, error) {
	d := b.newKeyCache(def)
	if mode, _ := def.Arguments.Get("x-cache-persistence"); mode != "disk" || !def.Durable {
		return d, nil
	}
	var err error
	d.backing, err = b.newBackingQueue(def, (*dedupSink)(d))
	return d, err
}

// intArgument returns a numeric exchange argument, or 0 if it is absent.
func intArgument(args message.Table, name string) int64 {
	v, _ := args.Get(name)
	n, _ := exchange.ParseInt(v) // validated at declare
	return n
}

// intercept drops a duplicate, which still counts as routed.
func (d *dedup) intercept(rt *router, x *exchangeRef, m routingInput, msg queue.Message) bool {
	if isRetriedDeadLetter(rt.top.meta, &msg, x) {
		return true
	}
	if state := x.stateQueue(dedupState); state != nil {
		return d.sendToLeader(rt, x, state.clientQueue, m, &msg)
	}
	if d.isDuplicate(rt, m, !msg.Persistent) {
		rt.effects.accepted = true
		return false
	}
	return true
}

// markPassed records in a message that may have a key that the deduplication exchange x has routed it.
func markPassed(c *queue.Content, x *exchangeRef) {
	if h := hiddenDataOf(c); bytes.Contains(c.Props, []byte(dedupHeader)) && !slices.Contains(h.passed, x.def.ID) {
		h.passed = append(h.passed, x.def.ID)
		c.Hidden = h.encode()
	}
}

// isRetriedDeadLetter reports whether m is a dead letter that may have passed the exchange x before, and would be lost
// as a duplicate of itself. A message that has only expired or overflowed on its way to x is new to it.
// The bindings decide for a message without the mark of markPassed, which remote links drop.
func isRetriedDeadLetter(topology *meta.State, m *queue.Message, x *exchangeRef) bool {
	if !bytes.Contains(m.Props, []byte("x-death")) {
		return false
	}
	p, _ := message.ParseProperties(m.Props) // unreadable properties have no header
	deaths, _ := p.Headers.Get("x-death")
	list, _ := deaths.(message.Array)
	_, isRedriven := p.Headers.Get(redriveCountHeader) // which has erased its earlier route
	hasPassed := slices.Contains(hiddenDataOf(&m.Content).passed, x.def.ID)
	return slices.ContainsFunc(list, func(death any) bool {
		t, _ := death.(message.Table)
		reason, _ := stringField(t, "reason")
		from, _ := stringField(t, "exchange")
		to, _ := stringField(t, "queue")
		return hasPassed || !m.Republished || isRedriven || reason == "rejected" || reason == "delivery_limit" ||
			from != "" && !bypasses(topology, x.name(), from, to)
	})
}

// bypasses reports whether bindings lead to a queue from the exchange from, but not from x. It ignores their keys,
// which dead-lettering changes. A route that has been unbound, or that needs an alternate exchange, is thus no bypass.
func bypasses(topology *meta.State, x meta.Name, from, queue string) bool {
	sources := map[string]bool{}
	for todo := topology.BindingsTo(meta.Name{VHost: x.VHost, Name: queue}, false); len(todo) > 0; todo = todo[1:] {
		if name := todo[0].Source; !sources[name] {
			sources[name] = true
			todo = append(todo, topology.BindingsTo(meta.Name{VHost: x.VHost, Name: name}, true)...)
		}
	}
	return sources[from] && !sources[x.Name]
}

func (d *dedup) backingQueue() *backingQueue { return d.backing }

func (d *dedup) kind() stateKind { return dedupState }

func (d *dedup) adjustForSuspend(t time.Duration) { d.clock.suspended.Add(int64(t)) }

func (d *dedup) fillView(v *ExchangeView) {
	n := d.duplicates.Load()
	v.Deduplicated = &n
}

// isDuplicate reports whether the key of m is in the cache, and adds it if it is not. A message
// without a key is never a duplicate.
func (d *dedup) isDuplicate(rt *router, m routingInput, transient bool) bool {
	key, ttl := dedupKey(m.Headers)
	if key == "" {
		return false
	}
	if ttl < 0 {
		ttl = d.ttl
	}
	e, fresh := d.findOrAdd(key, ttl, transient)
	// The key of a retry is from an earlier attempt. Only a client can wait for the original's result, and get a nack.
	if !fresh && (rt.isRetry || !rt.fromClient && !d.isStored(e)) {
		return false
	}
	rt.effects.marks = append(rt.effects.marks, dedupMark{d: d, entry: e, fresh: fresh})
	if !fresh {
		d.duplicates.Add(1)
		return true
	}
	if d.backing != nil {
		rt.effects.records = append(rt.effects.records,
			stateRecord{Message: d.encodeRecord(e), queue: d.backing.Queue, isKey: true})
		rt.effects.acks = d.takeStale(rt.effects.acks)
	}
	return false
}

// isStored reports whether the queues have accepted the message of e.
func (d *dedup) isStored(e *dedupEntry) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return e.committed && !e.failed
}

// findOrAdd returns the entry for a key, and adds it if it is absent or expired, or if a persistent message follows
// a transient one. A ttl of 0 means that the key never expires.
func (d *dedup) findOrAdd(key string, ttl time.Duration, transient bool) (e *dedupEntry, fresh bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.now()
	if e := d.entries[key]; e != nil {
		if e.expiresAt > now && (transient || !e.transient) {
			return e, false
		}
		d.forget(e)
	}
	until := int64(neverExpires)
	if ttl > 0 {
		until = now + int64(ttl)
	}
	e = d.add(key, until, now)
	e.transient = transient
	return e, true
}

// now returns the nanoseconds since the cache was created.
func (d *dedup) now() int64 {
	since, _ := d.clock.read()
	return int64(since)
}

// add adds a key. It first evicts keys from the front of the list while they are expired or the
// cache is full. d.mu must be held.
func (d *dedup) add(key string, until, now int64) *dedupEntry {
	for first := d.order.Front(); first != nil; first = d.order.Front() {
		if old := first.Value.(*dedupEntry); old.expiresAt > now && int64(len(d.entries)) < d.maxKeys {
			break
		}
		d.forget(first.Value.(*dedupEntry))
	}
	d.noteExpiry(until, now)
	e := &dedupEntry{key: key, expiresAt: until}
	e.element = d.order.PushBack(e)
	d.entries[key] = e
	return e
}

// forget removes a key. d.mu must be held.
func (d *dedup) forget(e *dedupEntry) {
	if e.forgotten {
		return
	}
	e.forgotten = true
	d.order.Remove(e.element)
	delete(d.entries, e.key)
	if e.deliveryID != 0 {
		d.stale = append(d.stale, e.deliveryID)
	}
}

// dropMarks removes the keys that an unroutable or discarded message has added.
func dropMarks(marks []dedupMark) {
	for _, m := range marks {
		if m.fresh {
			m.d.commit(m.entry, 0, true)
		}
	}
}

// commitMarks records that the batch with the marked messages was committed at pos. It removes the keys of
// refused messages, so that their publishers can send them again.
func commitMarks(marks []dedupMark, batch *queue.Batch, pos uint64) {
	write := batch.PendingWrite() // only in a cluster that has no state queue yet
	for _, m := range marks {
		switch refused := slices.Contains(batch.Refused(), m.tag); {
		case !m.fresh:
		case refused || write == nil:
			m.d.commit(m.entry, pos, refused)
		default:
			write.OnDone(func() { m.commitRemote(write, pos) })
		}
	}
}

// commitRemote is commitMarks for a message whose other nodes have responded. Its key is already in the backing queue.
func (m dedupMark) commitRemote(write *queue.PendingWrite, pos uint64) {
	refused, failed, _ := write.Result()
	failed = failed || slices.Contains(refused, m.tag)
	if m.d.commit(m.entry, pos, failed); failed && m.d.backing != nil {
		batch := queue.NewBatch()
		m.d.settleStale(batch)
		batch.Commit(nil) // to the queue's own log
	}
}

// awaitMarks waits until the original of every marked duplicate is committed. It returns the log position, pos or
// later, that covers these originals, and the tags of the duplicates whose originals have failed. A publisher commits
// its own batch before it calls awaitMarks, so two publishers cannot deadlock.
func awaitMarks(marks []dedupMark, pos uint64) (_ uint64, nacked []uint32) {
	for _, m := range marks {
		if m.fresh {
			continue
		}
		m.d.mu.Lock()
		for !m.entry.committed {
			m.d.cond.Wait()
		}
		if pos = max(pos, m.entry.pos); m.entry.failed {
			nacked = append(nacked, m.tag)
		}
		m.d.mu.Unlock()
	}
	return pos, nacked
}

// commit records the log position of a key's message, and removes the key if the message has failed.
func (d *dedup) commit(e *dedupEntry, pos uint64, failed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e.committed, e.pos, e.failed = true, pos, failed; failed {
		d.forget(e)
	}
	d.cond.Broadcast()
}

// transientKey is the routing key of the record of a key whose message is transient.
const transientKey = "t"

// encodeRecord returns the backing queue record for a key. Its body is the expiry time in Unix
// milliseconds, or 0 for never, followed by the key.
func (d *dedup) encodeRecord(e *dedupEntry) queue.Message {
	var ms int64
	if e.expiresAt != neverExpires {
		since, wall := d.clock.read()
		ms = wall + (e.expiresAt-int64(since)+1e6-1)/1e6
	}
	body := append(binary.LittleEndian.AppendUint64(nil, uint64(ms)), e.key...)
	mode := ""
	if e.transient {
		mode = transientKey
	}
	return queue.Message{Content: queue.Content{Route: message.AppendRoute(nil, "", mode), Body: body},
		Persistent: true, TTL: -1}
}

// takeStale appends the acknowledgements for the records of removed keys to out.
func (d *dedup) takeStale(out []stateAck) []stateAck {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, id := range d.stale {
		out = append(out, stateAck{d.backing.consumer, id})
	}
	if d.stale = d.stale[:0]; cap(d.stale) > dedupBatchSize {
		d.stale = nil
	}
	return out
}

// finishRestore waits until the backing queue has delivered the stored keys. Publishing earlier
// would let duplicates through.
func (d *dedup) finishRestore() {
	if d.backing == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for !d.isLoaded() {
		d.cond.Wait()
	}
}

// isLoaded reports whether the backing queue has delivered all its records. d.mu must be held. It
// is released during the call, because the queue's mutex must be taken first.
func (d *dedup) isLoaded() bool {
	d.mu.Unlock()
	defer d.mu.Lock()
	return d.backing.isLoaded()
}

// noteUnreadable wakes finishRestore, which must not wait for a record that cannot be read.
func (d *dedup) noteUnreadable() {
	d.mu.Lock()
	d.cond.Broadcast()
	d.mu.Unlock()
}

// dedupSink receives the deliveries of the backing queue: each new key just after it is stored, and
// all stored keys after a restart.
type dedupSink dedup

// Deliver implements queue.Sink.
func (s *dedupSink) Deliver(ds []queue.Delivery) int {
	d := (*dedup)(s)
	d.mu.Lock()
	defer d.mu.Unlock()
	since, wall := d.clock.read()
	d.backing.delivered.Add(int64(len(ds)))
	for i := range ds {
		d.applyRecord(&ds[i], int64(since), wall)
	}
	d.cond.Broadcast()
	return len(ds)
}

// applyRecord links a delivered record to its cache entry, or restores the entry after a restart.
// d.mu must be held.
func (d *dedup) applyRecord(r *queue.Delivery, now, wall int64) {
	id, record := r.ID, r.Body
	_, mode := message.SplitRoute(r.Route)
	transient := string(mode) == transientKey
	if len(record) < 8 {
		d.stale = append(d.stale, id)
		return
	}
	until, key := int64(neverExpires), string(record[8:])
	if ms := int64(binary.LittleEndian.Uint64(record)); ms != 0 {
		until = now + (ms-wall)*1e6
	}
	e := d.entries[key]
	switch {
	case e != nil && e.deliveryID == 0 && e.transient == transient:
	case until <= now || e != nil:
		d.stale = append(d.stale, id)
		return
	default:
		e = d.add(key, until, now)
		e.committed, e.transient = true, transient
	}
	e.deliveryID = id
}

// Cancelled implements queue.Sink. It means that the exchange is deleted.
func (s *dedupSink) Cancelled() {}

// Admit implements queue.Sink.
func (s *dedupSink) Admit() bool { return true }

// maxPlainKeyBytes is the length above which only a hash of the key is kept.
const maxPlainKeyBytes = 64

// dedupKey returns a message's deduplication key and its TTL. key is empty if the message has none,
// and ttl is negative if the message does not set it.
func dedupKey(headers []byte) (key string, ttl time.Duration) {
	ttl = -1
	// The error is ignored, because the headers before a corrupt one still apply.
	_ = message.ScanTable(headers, func(name []byte, typ byte, value []byte) bool {
		switch string(name) {
		case dedupHeader:
			key = normalizeKey(typ, value)
		case dedupTTLKey:
			ttl = headerTTL(typ, value)
		}
		return true
	})
	return key, ttl
}

// normalizeKey converts a header value to a cache key. Equal integers have the same key regardless
// of their width.
func normalizeKey(typ byte, value []byte) string {
	if typ == 'V' {
		return ""
	}
	if n, ok := message.Int(decodeField(typ, value)); ok {
		return "l" + strconv.FormatInt(n, 10)
	}
	if len(value) > maxPlainKeyBytes {
		sum := sha256.Sum256(value)
		return string(typ) + "#" + string(sum[:])
	}
	return string(typ) + "=" + string(value)
}

// headerTTL parses x-cache-ttl, which is in milliseconds. The result is negative if the value is
// not a number.
func headerTTL(typ byte, value []byte) time.Duration {
	n, ok := exchange.ParseInt(decodeField(typ, value))
	switch {
	case !ok:
		return -1
	case n <= 0:
		return 1 // one nanosecond, so the key expires immediately
	}
	return queue.Milliseconds(n)
}

// decodeField decodes a header value. It returns nil if the value is invalid.
func decodeField(typ byte, value []byte) any {
	t, err := message.ParseFields(append([]byte{1, 'k', typ}, value...))
	if err != nil {
		return nil
	}
	return t[0].Value
}
