package link

import "slices"

// itemState is the progress of an item.
type itemState uint8

const (
	unsent   itemState = iota
	inFlight           // published, and waiting for its confirm
	returned           // like inFlight, but it may have been unroutable, so its confirm does not count
	done               // confirmed, or dropped on purpose; it may be acknowledged
)

// window holds the items that a link has received and not yet acknowledged, and matches confirms to them. It does no
// I/O. An item becomes done only through a positive confirm of its own publish, or through finish.
type window struct {
	items []item // in delivery order
	base  uint64 // position of items[0]; positions count all items that the window has ever held
	next  int    // no item before this index is unsent

	// flights holds, for the publishes from firstTag on, the position of the item, or resolved once it is confirmed.
	flights  []uint64
	firstTag uint64
	pending  int // entries of flights that are not resolved
}

const resolved = ^uint64(0)

// nextUnsent returns the first unsent item among the first limit items, or nil.
func (w *window) nextUnsent(limit int) *item {
	for ; w.next < min(len(w.items), limit); w.next++ {
		if it := &w.items[w.next]; it.state == unsent {
			return it
		}
	}
	return nil
}

// sent records that the result of nextUnsent was published with the given confirm tag.
func (w *window) sent(tag uint64) {
	if len(w.flights) == 0 {
		w.firstTag = tag
	}
	w.items[w.next].state = inFlight
	w.flights = append(w.flights, w.base+uint64(w.next))
	w.pending++
}

// confirm applies a basic.ack or basic.nack, and returns how many items it has completed and how many are unsent
// again. It ignores unknown tags.
func (w *window) confirm(tag uint64, multiple, ack bool) (completed, failed int) {
	if tag == 0 && multiple { // all outstanding publishes
		tag = w.firstTag + uint64(len(w.flights)) - 1
	}
	if multiple && tag < w.firstTag+uint64(len(w.flights)) {
		return w.confirmRange(w.firstTag, tag, ack)
	}
	return w.confirmRange(tag, tag, ack)
}

// confirmRange is like confirm for the tags from first to last.
func (w *window) confirmRange(first, last uint64, ack bool) (completed, failed int) {
	for tag := max(first, w.firstTag); tag <= last && tag-w.firstTag < uint64(len(w.flights)); tag++ {
		i := tag - w.firstTag
		if w.flights[i] == resolved {
			continue
		}
		index := int(w.flights[i] - w.base)
		if it := &w.items[index]; ack && it.state == inFlight {
			it.state = done
			completed++
		} else {
			it.state, w.next = unsent, min(w.next, index)
			failed++
		}
		w.flights[i] = resolved
	}
	w.pending -= completed + failed
	for len(w.flights) > 0 && w.flights[0] == resolved {
		w.flights = w.flights[1:]
		w.firstTag++
	}
	return completed, failed
}

// markReturned handles basic.return. It names no publish, so every unconfirmed item with that route is suspect.
func (w *window) markReturned(route string) {
	for _, position := range w.flights {
		if position != resolved {
			if it := &w.items[position-w.base]; string(it.route) == route {
				it.state = returned
			}
		}
	}
}

// abandonFlights makes all unconfirmed items unsent, because their confirms will never arrive.
func (w *window) abandonFlights() {
	w.confirm(0, true, false)
}

// doneCount returns the number of done items at the start, up to limit.
func (w *window) doneCount(limit int) (n int) {
	for n < min(len(w.items), limit) && w.items[n].state == done {
		n++
	}
	return n
}

// drop removes the first n items, which must be done, and returns their size.
func (w *window) drop(n int) (bytes int) {
	for i := range n {
		bytes += w.items[i].size
	}
	if n >= len(w.items)/4 { // reuse the array if moving the rest is cheap
		w.items = slices.Delete(w.items, 0, n)
	} else {
		clear(w.items[:n])
		w.items = w.items[n:]
	}
	w.base += uint64(n)
	w.next = max(0, w.next-n)
	return bytes
}
