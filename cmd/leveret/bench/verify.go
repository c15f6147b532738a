package bench

import (
	"math/bits"
	"slices"
)

// maxSeq bounds the memory that a corrupt stamp can make the verifier allocate.
const maxSeq = 1 << 36

// A verifier records which messages one consumer received. It is owned by that consumer's reading
// goroutine until the run ends.
type verifier struct {
	// run identifies the run whose messages are expected. If it is 0, the first message determines
	// it.
	run uint32
	// tracks is indexed by queue (its index in the consumer's list), producer and stream.
	tracks [][][]track
	verification
}

// verification counts the received messages and the faults among them.
type verification struct {
	// Checked counts the messages whose stamp was verified.
	Checked uint64 `json:"checked"`
	// Missing counts the messages that were published but not received. If it is unknown what was
	// published, it counts the gaps in the received sequence numbers.
	Missing uint64 `json:"missing"`
	// Duplicates counts the messages that were received again without the redelivered flag.
	Duplicates uint64 `json:"duplicates"`
	// Disordered counts the messages that were received after a later message of their stream.
	Disordered uint64 `json:"disordered"`
	// Redelivered counts the messages with the redelivered flag, which is not a fault.
	Redelivered uint64 `json:"redelivered"`
	// Foreign counts the messages that this run did not publish.
	Foreign uint64 `json:"foreign"`
}

func (v *verification) add(o *verification) {
	v.Checked += o.Checked
	v.Missing += o.Missing
	v.Duplicates += o.Duplicates
	v.Disordered += o.Disordered
	v.Redelivered += o.Redelivered
	v.Foreign += o.Foreign
}

// A track records what one consumer received of one stream from one queue.
type track struct {
	next uint64   // the highest sequence number received, plus one
	seen []uint64 // a bitmap of the sequence numbers received
}

func newVerifier(run uint32, queues int) *verifier {
	return &verifier{run: run, tracks: make([][][]track, queues)}
}

// observe records a delivery from the queue with the given index in the consumer's list. It reports
// whether the message belongs to this run.
func (v *verifier) observe(queue int, s stamp, redelivered bool) bool {
	if v.run == 0 {
		v.run = s.run
	}
	if s.run != v.run || s.seq >= maxSeq || uint(queue) >= uint(len(v.tracks)) {
		v.Foreign++
		return false
	}
	v.Checked++
	t := v.track(queue, int(s.producer), int(s.stream))
	word, bit := s.seq>>6, uint64(1)<<(s.seq&63)
	if word >= uint64(len(t.seen)) {
		t.grow(word)
	}
	switch {
	case redelivered:
		v.Redelivered++
	case t.seen[word]&bit != 0:
		v.Duplicates++
	case s.seq < t.next:
		v.Disordered++
	}
	t.seen[word] |= bit
	t.next = max(t.next, s.seq+1)
	return true
}

// grow extends the bitmap to include the given word. It doubles the size, so that the amortized
// cost per message is constant.
func (t *track) grow(word uint64) {
	seen := make([]uint64, max(2*uint64(len(t.seen)), word+1, 8))
	copy(seen, t.seen)
	t.seen = seen
}

// track returns the track of a stream and creates it if needed.
func (v *verifier) track(queue, producer, stream int) *track {
	producers := v.tracks[queue]
	if producer >= len(producers) {
		producers = append(producers, make([][]track, producer+1-len(producers))...)
		v.tracks[queue] = producers
	}
	streams := producers[producer]
	if stream >= len(streams) {
		streams = append(streams, make([]track, stream+1-len(streams))...)
		producers[producer] = streams
	}
	return &streams[stream]
}

// at returns the track of a stream, or nil if nothing of the stream was received.
func (v *verifier) at(queue, producer, stream int) *track {
	if producer >= len(v.tracks[queue]) || stream >= len(v.tracks[queue][producer]) {
		return nil
	}
	return &v.tracks[queue][producer][stream]
}

// union combines what several consumers received of one stream from one queue. It returns the
// number of distinct messages, the number that reached more than one consumer, and the highest
// sequence number plus one.
func union(tracks []*track) (seen, twice, next uint64) {
	words := 0
	for _, t := range tracks {
		words = max(words, len(t.seen))
		next = max(next, t.next)
	}
	for w := range words {
		var all, again uint64
		for _, t := range tracks {
			if w < len(t.seen) {
				again |= all & t.seen[w]
				all |= t.seen[w]
			}
		}
		seen += uint64(bits.OnesCount64(all))
		twice += uint64(bits.OnesCount64(again))
	}
	return seen, twice, next
}

// expectedDeliveries returns the number of deliveries that the published messages must produce.
// known is false if the exchange's bindings are unknown. It must not be called until the producers
// have published their last message.
func (f *flow) expectedDeliveries() (n uint64, known bool) {
	if len(f.producers) == 0 {
		return f.backlog, f.o.Length.Drain
	}
	if f.plan.routes == nil {
		return 0, false
	}
	readers := f.readers()
	for i, p := range f.producers {
		for stream, key := range f.plan.producerKeys(i, f.o.Load.Producers) {
			for _, q := range f.plan.routes[key] {
				n += p.seqs[stream] * readers[q]
			}
		}
	}
	return n, true
}

// readers returns how often each queue delivers a message: once, or with the stream protocol once to
// each of its consumers.
func (f *flow) readers() []uint64 {
	if !f.o.Broker.usesStreamProtocol() {
		return slices.Repeat([]uint64{1}, len(f.plan.queues))
	}
	readers := make([]uint64, len(f.plan.queues))
	for i := range f.o.Load.Consumers {
		for _, q := range share(i, f.o.Load.Consumers, len(readers)) {
			readers[q]++
		}
	}
	return readers
}

// groups splits the consumers of a queue into groups that must each receive every message once.
func (f *flow) groups(r receivers) []receivers {
	if f.o.Broker.usesStreamProtocol() {
		return slices.Collect(slices.Chunk(r, 1))
	}
	return []receivers{r}
}

// verify compares what was published with what the consumers received. It must not be called until
// all producers and consumers have stopped.
func (f *flow) verify() *verification {
	v := &verification{}
	for _, c := range f.consumers {
		v.add(&c.verifier.verification)
	}
	switch {
	case f.o.Load.Size < stampSize:
		f.verifyByCount(v)
	case f.plan.routes == nil || len(f.producers) == 0:
		f.verifyByGaps(v)
	default:
		f.verifyByStream(v)
	}
	return v
}

// verifyByCount compares only the totals, for bodies that are too small for a stamp.
func (f *flow) verifyByCount(v *verification) {
	var got uint64
	for _, c := range f.consumers {
		got += c.expected.Load()
	}
	if want, known := f.expected(); known {
		v.Missing = want - min(got, want)
	}
}

// verifyByStream checks that each stream was received completely from every queue that its key is
// routed to.
func (f *flow) verifyByStream(v *verification) {
	all := f.receivers()
	for i, p := range f.producers {
		for stream, key := range f.plan.producerKeys(i, f.o.Load.Producers) {
			for _, q := range f.plan.routes[key] {
				for _, r := range f.groups(all[q]) {
					seen, twice, _ := union(r.tracks(i, stream))
					v.Missing += p.seqs[stream] - min(seen, p.seqs[stream])
					v.Duplicates += twice
				}
			}
		}
	}
}

// verifyByGaps looks for gaps in each stream's sequence numbers. It is used for the messages of an
// earlier run, and for exchanges with unknown bindings.
func (f *flow) verifyByGaps(v *verification) {
	var groups []receivers
	for _, r := range f.receivers() {
		groups = append(groups, f.groups(r)...)
	}
	for _, r := range groups {
		producers, streams := r.extent()
		for producer := range producers {
			for stream := range streams {
				seen, twice, next := union(r.tracks(producer, stream))
				v.Missing += next - seen
				v.Duplicates += twice
			}
		}
	}
}

// receivers are the consumers of one queue.
type receivers []receiver

type receiver struct {
	v     *verifier
	queue int // its index in the consumer's list
}

// receivers returns the consumers of each queue.
func (f *flow) receivers() []receivers {
	all := make([]receivers, len(f.plan.queues))
	for _, c := range f.consumers {
		for local, q := range c.queues {
			all[q] = append(all[q], receiver{c.verifier, local})
		}
	}
	return all
}

// tracks returns each receiver's track of one stream.
func (r receivers) tracks(producer, stream int) (tracks []*track) {
	for _, c := range r {
		if t := c.v.at(c.queue, producer, stream); t != nil {
			tracks = append(tracks, t)
		}
	}
	return tracks
}

// extent returns upper bounds for the producer and stream numbers that were received.
func (r receivers) extent() (producers, streams int) {
	for _, c := range r {
		producers = max(producers, len(c.v.tracks[c.queue]))
		for _, s := range c.v.tracks[c.queue] {
			streams = max(streams, len(s))
		}
	}
	return producers, streams
}
