package link

import (
	"bytes"
	"hash/maphash"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/queue/selector"
)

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
	next  int    // no item before this index is unsent, unless its group has no credit

	// flights holds, for the publishes from firstTag on, the position of the item, or resolved once it is confirmed.
	flights  []uint64
	firstTag uint64
	pending  int // entries of flights that are not resolved

	// If the destination limits its message groups, a nack pauses only the item's group, and other groups overtake it.
	// credits holds how many items each such group may publish. Like pump.maxFlight, that doubles with each round of
	// confirms.
	groupBy selector.Selector
	// byRoute is set once an exchange has returned a message. Each route is then a group, which a return pauses.
	byRoute bool
	credits map[uint64]int
	// groupResumed is set when a confirm gives credit to a group that had none. The pump clears it.
	groupResumed bool
}

const resolved = ^uint64(0)

// nextUnsent returns the first unsent item among the first limit items, or nil.
func (w *window) nextUnsent(limit int) *item {
	for ; w.next < min(len(w.items), limit); w.next++ {
		if it := &w.items[w.next]; it.state == unsent && w.hasCredit(it) {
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
	w.addCredit(&w.items[w.next], -1)
	w.flights = append(w.flights, w.base+uint64(w.next))
	w.pending++
}

// confirm applies a basic.ack or basic.nack, and returns how many items it has completed and how many are unsent
// again without pausing their group. It ignores unknown tags.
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
			w.addCredit(it, 2)
			completed++
		} else {
			pauses := w.byRoute && it.state == returned || !w.byRoute && !ack
			if it.state, w.next = unsent, min(w.next, index); !pauses || !w.pauseGroup(it) {
				w.addCredit(it, 1)
				failed++
			}
		}
		w.flights[i] = resolved
		w.pending--
	}
	for len(w.flights) > 0 && w.flights[0] == resolved {
		w.flights = w.flights[1:]
		w.firstTag++
	}
	return completed, failed
}

// markReturned handles basic.return. It names no publish, so every unconfirmed item with that route and content is
// suspect. The content spares the routable messages that share the route, as at a headers exchange, a second publish.
// If no item has it, the broker has converted the properties, or the body too.
func (w *window) markReturned(route string, sum contentSum) {
	for _, matches := range [...]func(*item) bool{
		func(it *item) bool { return it.contentSum() == sum },
		func(it *item) bool { return it.contentSum().body == sum.body },
		func(*item) bool { return true },
	} {
		found := false
		for _, position := range w.flights {
			if position == resolved {
				continue
			}
			if it := &w.items[position-w.base]; string(it.route) == route && matches(it) {
				it.state, found = returned, true
			}
		}
		if found {
			return
		}
	}
}

// markReleased is markReturned for AMQP 1.0, whose outcome names the tags from first to last.
func (w *window) markReleased(first, last uint64) {
	for tag := max(first, w.firstTag); tag <= last && tag-w.firstTag < uint64(len(w.flights)); tag++ {
		if position := w.flights[tag-w.firstTag]; position != resolved {
			w.items[position-w.base].state = returned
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

// dropOvertakers removes the done items among the first limit items, passes their tags to ack, and returns their number
// and size. No publish may be pending, because the positions change.
func (w *window) dropOvertakers(limit int, ack func(tag uint64)) (n, size int) {
	for i, it := range w.items {
		if i < limit && it.state == done {
			ack(it.tag)
			n, size = n+1, size+it.size
			continue
		}
		if !it.detached && !w.hasCredit(&it) { // or each waiting item could keep a whole chunk in memory
			for _, b := range [...]*[]byte{&it.route, &it.keptRoute, &it.props, &it.received, &it.native, &it.body} {
				if len(*b) <= maxPackedBytes {
					*b = bytes.Clone(*b)
				}
			}
			it.detached = true
		}
		w.items[i-n] = it
	}
	if n > 0 {
		w.items, w.next = slices.Delete(w.items, len(w.items)-n, len(w.items)), 0
	}
	return n, size
}

var routeSeed = maphash.MakeSeed() // read-only

// group returns the hash of an item's group at the destination, or 0 if it has none.
func (w *window) group(it *item) uint64 {
	if w.byRoute {
		return maphash.Bytes(routeSeed, it.route) | 1
	}
	if w.groupBy == "" {
		return 0
	}
	if it.keptRoute != nil {
		return w.groupBy.KeyHash(it.keptRoute, it.props, it.native)
	}
	return w.groupBy.KeyHash(it.route, it.props, it.native)
}

func (w *window) hasCredit(it *item) bool {
	if len(w.credits) == 0 {
		return true
	}
	credit, limited := w.credits[w.group(it)]
	return !limited || credit > 0
}

func (w *window) addCredit(it *item, n int) {
	if len(w.credits) == 0 {
		return
	}
	g := w.group(it)
	if credit, limited := w.credits[g]; limited {
		if w.credits[g] += n; credit == 0 {
			w.next, w.groupResumed = 0, true
		}
	}
}

// pauseGroup takes the credit of an item's group. It returns false if the item has no group.
func (w *window) pauseGroup(it *item) bool {
	g := w.group(it)
	if g == 0 {
		return false
	}
	if w.credits == nil {
		w.credits = map[uint64]int{}
	}
	w.credits[g] = 0
	return true
}

func (w *window) hasPausedGroup() bool {
	for _, credit := range w.credits {
		if credit == 0 {
			return true
		}
	}
	return false
}

// held returns the number of items that wait in paused groups, and the first of them.
func (w *window) held() (n int, first *item) {
	for i := range w.items {
		if it := &w.items[i]; it.state == unsent && !w.hasCredit(it) {
			if n++; first == nil {
				first = it
			}
		}
	}
	return n, first
}

// retryGroups lets each paused group publish one item, and lifts the limit of the groups that have caught up.
func (w *window) retryGroups() {
	waiting := map[uint64]bool{}
	for i := range w.items {
		if it := &w.items[i]; it.state == unsent {
			waiting[w.group(it)] = true
		}
	}
	maps.DeleteFunc(w.credits, func(g uint64, _ int) bool { return !waiting[g] })
	for g, credit := range w.credits {
		w.credits[g] = max(credit, 1)
	}
	w.next = 0
}
