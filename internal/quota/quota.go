// Package quota limits the state that a node keeps for its clients, and shares it among virtual hosts.
//
// Such state outlives connections, and consuming messages does not free it. It must therefore never raise the memory
// alarm, and each Kind has a total for the node that is a fraction of the memory watermark.
//
// The owner of the state reports its size with Add. If the state can be dropped, the owner drops as much as Excess
// says, when it grows and also on a timer, since an idle virtual host must make room for a busy one. Otherwise the
// owner asks Check before it accepts more.
//
// A virtual host may use up to eight times what is still free. Alone, it gets 8/9 of the total, and there is always
// room for the next one. This is the "dynamic threshold" by which network switches share their buffers.
package quota

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"
)

const (
	// greed is how many times the free part of a total one virtual host may use.
	greed = 8
	// A virtual host can always use 1/smallShare of the total, or less if there are more than smallShare/greed.
	smallShare = 64
)

// Ledger counts the bytes of each Kind for each virtual host. The zero value has no limits, and a nil Ledger also
// counts nothing. Its methods are safe for concurrent use. They take a lock, so do not call them for each message.
type Ledger struct {
	watermark atomic.Int64
	totals    [kindCount]total
}

type total struct {
	mu      sync.Mutex
	used    int64
	byVHost map[string]int64 // has no zeros, so a deleted virtual host leaves nothing behind
}

// SetWatermark derives the totals from a memory watermark in bytes. 0 means no limits.
func (l *Ledger) SetWatermark(bytes int64) {
	if l != nil {
		l.watermark.Store(bytes)
	}
}

// Limit returns the node's total for a kind in bytes. 0 means no limit.
func (l *Ledger) Limit(k Kind) int64 {
	divisor := kinds[k].divisor
	if l == nil || divisor == 0 {
		return 0
	}
	return (l.watermark.Load() + divisor - 1) / divisor
}

// Add adds n bytes to what a virtual host uses, whatever the limit. n may be negative. The owner must subtract all
// that it has added when it drops or closes the state.
func (l *Ledger) Add(k Kind, vhost string, n int64) {
	if l == nil || n == 0 {
		return
	}
	t := &l.totals[k]
	t.mu.Lock()
	defer t.mu.Unlock()
	t.used += n
	if t.byVHost == nil {
		t.byVHost = map[string]int64{}
	}
	if t.byVHost[vhost] += n; t.byVHost[vhost] == 0 {
		delete(t.byVHost, vhost)
	}
}

// Used returns the bytes that a virtual host uses.
func (l *Ledger) Used(k Kind, vhost string) int64 {
	own, _, _ := l.read(k, vhost)
	return own
}

// read returns the bytes of a virtual host and of all, and the number of virtual hosts including this one.
func (l *Ledger) read(k Kind, vhost string) (own, all, tenants int64) {
	if l == nil {
		return 0, 0, 1
	}
	t := &l.totals[k]
	t.mu.Lock()
	defer t.mu.Unlock()
	if own, tenants = t.byVHost[vhost], int64(len(t.byVHost)); own == 0 {
		tenants++
	}
	return own, t.used, tenants
}

// Admits reports whether a virtual host may grow by n bytes. One that uses little always may.
func (l *Ledger) Admits(k Kind, vhost string, n int64) bool {
	if n <= 0 {
		return true
	}
	own, share := l.share(k, vhost)
	return own+n <= share
}

// Share returns the size to which a virtual host may grow while the others stay as they are.
func (l *Ledger) Share(k Kind, vhost string) int64 {
	_, share := l.share(k, vhost)
	return share
}

func (l *Ledger) share(k Kind, vhost string) (own, share int64) {
	limit := l.Limit(k)
	if limit == 0 {
		return 0, math.MaxInt64
	}
	own, all, tenants := l.read(k, vhost)
	return own, ShareOf(limit, all-own, tenants)
}

// ShareOf is Share for a total of any unit. others is what the other virtual hosts use, and tenants includes this one.
func ShareOf(total, others, tenants int64) int64 {
	return max(greed*(total-others)/(greed+1), total/max(smallShare, greed*tenants))
}

// TotalFor returns the total of which a virtual host that is alone gets n.
func TotalFor(n int64) int64 { return n + n/greed }

// Check is like Admits, but returns an *Error that names the limit.
func (l *Ledger) Check(k Kind, vhost string, n int64) error {
	if l.Admits(k, vhost, n) {
		return nil
	}
	return &Error{Kind: k, VHost: vhost, Used: l.Used(k, vhost), Limit: l.Limit(k)}
}

// Excess returns how many bytes a virtual host must drop. It is 0 for one that has no more than an equal share, so
// the largest ones give way.
func (l *Ledger) Excess(k Kind, vhost string) int64 {
	limit := l.Limit(k)
	if limit == 0 {
		return 0
	}
	own, all, tenants := l.read(k, vhost)
	overThreshold := (own - greed*(limit-all) + greed) / (greed + 1) // what it drops also becomes free
	return max(min(overThreshold, own-greed*limit/(greed*tenants+1)), 0)
}

// Usage describes one kind of state on a node.
type Usage struct {
	Kind        Kind
	Used, Limit int64  // in bytes; a Limit of 0 means none
	Largest     string // the virtual host that uses most
	LargestUsed int64
}

// Usages returns the usage of every kind, in the order of the constants.
func (l *Ledger) Usages() []Usage {
	list := make([]Usage, kindCount)
	for k := range kindCount {
		u, t := Usage{Kind: k, Limit: l.Limit(k)}, &l.totals[k]
		t.mu.Lock()
		u.Used = t.used
		for vhost, n := range t.byVHost {
			if n > u.LargestUsed || n == u.LargestUsed && vhost < u.Largest {
				u.Largest, u.LargestUsed = vhost, n
			}
		}
		t.mu.Unlock()
		list[k] = u
	}
	return list
}

// Error refuses more state to a virtual host that has used up its share.
type Error struct {
	Kind        Kind
	VHost       string
	Used, Limit int64 // the bytes of the virtual host, and the node's total
}

// Error implements error.
func (e *Error) Error() string {
	k := kinds[e.Kind]
	return fmt.Sprintf("vhost '%s' has used up its share (%d bytes) of the node's memory for %s "+
		"(%d bytes, 1/%d of the memory watermark)", e.VHost, e.Used, k.title, e.Limit, k.divisor)
}
