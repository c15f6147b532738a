package broker

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// Unroutable summarizes the unroutable messages for one exchange and routing key.
type Unroutable struct {
	Exchange, RoutingKey string
	Headers              []string // header names of the newest message
	Mandatory            bool     // the newest message was published as mandatory
	Broadcast            bool     // the messages were meant for any current subscribers; see isBroadcast
	Count                uint64   // messages
	First, Last          time.Time
}

// maxUnroutables limits the entries for one virtual host. The least recently used entry is evicted, and
// broadcasts go first, so that the many topics of MQTT clients do not displace a dropped task.
const maxUnroutables = 100

// unroutables holds the recent entries of a virtual host. Publishers never wait for the mutex, so a
// message is not counted while another one is being recorded.
type unroutables struct {
	mu   sync.Mutex // guards list
	list []*Unroutable
}

// note counts an unroutable message.
func (u *unroutables) note(exchange string, key, headers []byte, mandatory, broadcast bool, now time.Time) {
	if !u.mu.TryLock() {
		return
	}
	defer u.mu.Unlock()
	i := slices.IndexFunc(u.list, func(x *Unroutable) bool {
		return x.Exchange == exchange && x.RoutingKey == string(key)
	})
	if i < 0 {
		i = len(u.list)
		u.list = append(u.list, &Unroutable{Exchange: exchange, RoutingKey: string(key), Broadcast: true, First: now})
		if i == maxUnroutables {
			oldest := max(0, slices.IndexFunc(u.list[:i], func(x *Unroutable) bool { return x.Broadcast }))
			u.list = slices.Delete(u.list, oldest, oldest+1)
			i--
		}
	}
	x := u.list[i]
	u.list = append(slices.Delete(u.list, i, i+1), x) // keep the newest entry last
	x.Count++
	x.Broadcast = x.Broadcast && broadcast
	x.Mandatory, x.Last, x.Headers = mandatory, now, nil
	// The headers were validated when the message was published.
	_ = message.ScanTable(headers, func(name []byte, _ byte, _ []byte) bool {
		x.Headers = append(x.Headers, string(name))
		return len(x.Headers) < maxUnroutables
	})
}

// Unroutable returns the recent exchanges and routing keys of unroutable messages in a virtual
// host, newest first. It returns nil if the virtual host does not exist. Under load, some messages
// are not counted.
func (vw *Views) Unroutable(vhost string) []Unroutable {
	vw.mu.RLock()
	v := vw.vhosts[vhost]
	vw.mu.RUnlock()
	if v == nil {
		return nil
	}
	v.unroutables.mu.Lock()
	defer v.unroutables.mu.Unlock()
	all := make([]Unroutable, 0, len(v.unroutables.list))
	for _, x := range slices.Backward(v.unroutables.list) {
		all = append(all, *x)
	}
	return all
}

// ClearUnroutable empties the list of a virtual host.
func (vw *Views) ClearUnroutable(vhost string) {
	vw.mu.RLock()
	v := vw.vhosts[vhost]
	vw.mu.RUnlock()
	if v != nil {
		v.unroutables.mu.Lock()
		v.unroutables.list = nil
		v.unroutables.mu.Unlock()
	}
}

// RoutingPauser is implemented by a MetadataLog that supports pause_minority.
type RoutingPauser interface {
	// RoutingPaused reports whether this node has no lease, and must therefore rely on no route. Publishers are
	// blocked too, but slightly later.
	RoutingPaused() bool
}

func isRoutingPaused(log MetadataLog) bool {
	p, ok := log.(RoutingPauser)
	return ok && p.RoutingPaused()
}

// isBroadcast reports whether it is normal that no queue receives m. Topic and fanout exchanges carry both events and
// tasks, and only the publishers of tasks need persistence.
func (p *Publisher) isBroadcast(m *queue.Message) bool {
	if kind := p.x.def.Kind; (kind == "fanout" || kind == "topic") && (!m.Persistent || p.s.opt.Protocol != "") {
		return true
	}
	return strings.HasSuffix(p.x.def.Name, ".pidbox") // broadcasts to Celery's workers, and late replies
}

// noteUnroutable records an unroutable message.
func (p *Publisher) noteUnroutable(m *queue.Message, pub *message.Publish, headers []byte) {
	b := p.s.b
	p.s.vhost.unroutables.note(p.x.def.Name, pub.RoutingKey, headers, pub.Mandatory, p.isBroadcast(m),
		b.opt.Clock.Now())
}

// untag withdraws the nack of the latest message, which has failed and so leaves its tag to the next one.
func (p *Publisher) untag(tag uint32) {
	p.unroutableTags = slices.DeleteFunc(p.unroutableTags, func(t uint32) bool { return t == tag })
	p.checksRoutes = p.confirms != nil && p.s.b.opt.MetadataLog != nil // no Flush may follow
}

// takeRefused returns the sorted tags of the last commit that get a nack.
func (p *Publisher) takeRefused() []uint32 {
	if p.unroutableTags == nil {
		return p.batch.Refused()
	}
	tags := append(p.unroutableTags, p.batch.Refused()...)
	p.unroutableTags = nil
	slices.Sort(tags)
	return slices.Compact(tags)
}
