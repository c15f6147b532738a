package queue

import (
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/queue/selector"
)

// MaxAnnotationBytes limits the encoded size of all annotations that consumers have added to one
// message.
const MaxAnnotationBytes = 4 << 10

// deliveryTimeKey is the annotation that sets when a requeued message becomes ready.
const deliveryTimeKey = "x-opt-delivery-time"

// Annotate adds the message annotations of an AMQP 1.0 modified outcome to delivery id of c. It must
// precede the Discard, Reject or Return of that delivery in the same batch. annotations is an encoded
// map, which Annotate copies. Only quorum queues keep annotations.
//
// If the message would exceed MaxAnnotationBytes, or the queue MaxQueueAnnotationBytes, the message
// keeps only its earlier annotations. The outcome and x-opt-delivery-time still take effect.
func (b *Batch) Annotate(c *Consumer, id uint64, annotations []byte) {
	b.ops = append(b.ops, op{kind: doAnnotate, c: c, from: id, seq: uint64(len(b.annotations))})
	b.annotations = append(b.annotations, slices.Clone(annotations))
}

// MaxErrorBytes is the length at which the error of a task is cut.
const MaxErrorBytes = 1024

// errorKey is the only key of the annotations from ErrorAnnotation.
const errorKey = "x-leveret-error"

// ErrorAnnotation returns the argument with which Annotate tells the history why a consumer rejects a delivery. The
// message does not keep it.
func ErrorAnnotation(text string) []byte {
	dst, start := amqp10.Begin(nil)
	text = text[:min(len(text), MaxErrorBytes)]
	return amqp10.EndMap(amqp10.AppendString(amqp10.AppendSymbol(dst, errorKey), text), start, 1)
}

// EachAnnotation visits the peer's calls to Batch.Annotate. The peer must apply them before the
// settlements of Each.
func (p PeerBatch) EachAnnotation(visit func(c *Consumer, id uint64, annotations []byte)) {
	x, b := p.x, p.x.b
	for i := p.part.head; b.annotations != nil && i != endOfPart; i = x.items[i].next {
		if o := &b.ops[x.items[i].op]; o.kind == doAnnotate {
			visit(o.c, o.from, b.annotations[o.seq])
		}
	}
}

// annotateDelivery implements Batch.Annotate. Like a settlement, it ignores an ID that is not
// unacknowledged.
func (q *Queue) annotateDelivery(w *workspace, c *Consumer, id uint64, encoded []byte) {
	if q.closed || c.released || q.stream != nil {
		return
	}
	cs := q.state.consumers[c.slot]
	added, _, err := amqp10.Cut(encoded)
	if pairs := added.Elements(); err != nil || added.Type() != amqp10.Map || pairs.Len() == 0 ||
		cs.firstSent(id, id) == 0 {
		return
	}
	seq := cs.seq(id)
	if pairs := added.Elements(); pairs.Len() == 2 && string(pairs.Next().Bytes()) == errorKey {
		if text, work := pairs.Next().Bytes(), q.state.work; work != nil {
			work.history.noteError(seq, string(text[:min(len(text), MaxErrorBytes)]))
		}
		return
	} else if !q.isQuorum() {
		return
	}
	if ms := deliveryTimeOf(added); ms > 0 {
		now := q.now(w)
		if delay := ms - w.now.UnixMilli(); delay > 0 && delay <= maxTTL {
			q.apply(w, &command{Kind: doRequestDelay, Now: now, From: seq, TTL: delay * int64(time.Millisecond)})
		}
	}
	if len(encoded) > MaxAnnotationBytes || !q.addAnnotations(seq, added) {
		q.reportDroppedAnnotations(w, seq, errAnnotationLimit)
	}
}

// deliveryTimeOf returns x-opt-delivery-time in Unix milliseconds. The result is not positive if the
// annotation is missing or is not a time.
func deliveryTimeOf(annotations amqp10.Value) (ms int64) {
	for pairs := annotations.Elements(); pairs.Len() > 0; {
		if key, v := pairs.Next(), pairs.Next(); string(key.Bytes()) == deliveryTimeKey {
			ms, _ = selector.UnixMillis(float64(v.Int()) + float64(v.Uint())) // one of them is 0
		}
	}
	return ms
}
