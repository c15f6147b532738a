package queue

import (
	"bytes"
	"encoding/binary"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
)

const deliveryCountHeader = "x-delivery-count"

// acquiredCountHeader counts all requeues, including the uncounted ones; see Rules43.
const acquiredCountHeader = "x-acquired-count"

// addQueueHeaders adds the annotations of consumers, x-delivery-count and x-acquired-count to a
// delivery where they apply. RabbitMQ 3.10 also reports a count of 0, but only for basic.get on a
// quorum queue.
func (q *Queue) addQueueHeaders(w *workspace, seq uint64, d *Delivery, isGet bool) {
	if !q.showsCount {
		return
	}
	if q.annotations != nil {
		w.buf = d.applyAnnotations(w.buf, q.annotations.of(seq))
	}
	st := q.state.redeliveries[seq]
	if st.count > 0 || isGet && q.opt.Rules == Rules310 && q.isQuorum() {
		w.addHeader(d, deliveryCountHeader, st.count)
	}
	if all := st.count + st.uncounted; all > 0 && q.state.config.Rules43 {
		w.addHeader(d, acquiredCountHeader, all)
	}
}

func (w *workspace) addHeader(d *Delivery, name string, n uint32) {
	at := len(w.buf)
	w.buf = appendHeader(w.buf, d.Props, name, int64(n), 0)
	d.Props = w.buf[at:len(w.buf):len(w.buf)]
}

// appendHeader appends the encoded properties props to dst, adding the header name with the integer
// value n. If mode is not 0 and props has no delivery mode, it also adds that mode. The headers are
// the third property, after the content type and content encoding, and the delivery mode is the
// fourth.
func appendHeader(dst, props []byte, name string, n int64, mode byte) []byte {
	flags := binary.BigEndian.Uint16(props)
	added := uint16(message.FlagHeaders)
	if mode != 0 {
		added |= message.FlagDeliveryMode &^ flags
	}
	at := 2 // skip the flags
	for _, f := range []uint16{message.FlagContentType, message.FlagContentEncoding} {
		if flags&f != 0 {
			at += 1 + int(props[at])
		}
	}
	dst = binary.BigEndian.AppendUint16(dst, flags|added)
	dst = append(dst, props[2:at]...)
	var headers []byte
	tail := props[at:]
	if flags&message.FlagHeaders != 0 {
		size := 4 + binary.BigEndian.Uint32(tail)
		headers, tail = withoutHeader(name, tail[4:size]), tail[size:]
	}
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(headers)+1+len(name)+9))
	dst = append(append(append(dst, byte(len(name))), name...), 'l')
	dst = binary.BigEndian.AppendUint64(dst, uint64(n))
	dst = append(dst, headers...)
	if added&message.FlagDeliveryMode != 0 {
		dst = append(dst, mode)
	}
	return append(dst, tail...)
}

// withoutHeader removes from headers any field with the given name that the publisher set.
func withoutHeader(name string, headers []byte) []byte {
	if !bytes.Contains(headers, []byte(name)) {
		return headers
	}
	t, err := message.ParseFields(headers)
	if err != nil {
		return headers
	}
	kept := t[:0]
	for _, f := range t {
		if f.Name != name {
			kept = append(kept, f)
		}
	}
	return message.AppendTable(nil, kept)[4:]
}

// applyAnnotations merges the annotations that consumers have added, an encoded map or nil, into c.
// It appends the new properties and envelope to buf, and returns the extended buffer. A message whose
// metadata would exceed the size limit stays as it is.
func (c *Content) applyAnnotations(buf, annotations []byte) []byte {
	if annotations != nil && c.Route != nil { // a message that could not be read has no route
		buf, c.Props, c.Native, _ = convert.MergeAnnotations(buf, c.Props, c.Native, annotations)
	}
	return buf
}
