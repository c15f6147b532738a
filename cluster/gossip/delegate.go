package gossip

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/leveretmq/leveret/cluster/transport"
)

// encodeMeta returns this node's memberlist metadata: lowest protocol version u8, highest version
// u8, node ID u32, cluster ID as a u8 length and a string, and the address. It checks the size
// because memberlist panics above 512 bytes.
func encodeMeta(self *transport.Hello) ([]byte, error) {
	b := binary.BigEndian.AppendUint32([]byte{transport.MinProtocol, transport.MaxProtocol}, self.NodeID)
	b = append(append(b, byte(len(self.ClusterID))), self.ClusterID...)
	b = append(b, self.Address...)
	if len(b) > memberlist.MetaMaxSize {
		return nil, fmt.Errorf("the cluster ID and the node address total %d bytes, which is too long for gossip metadata",
			len(self.ClusterID)+len(self.Address))
	}
	return b, nil
}

// memberName returns this node's name in memberlist, NAME#INCARNATION.
func memberName(self *transport.Hello) string {
	return self.Name + "#" + strconv.FormatUint(self.Incarnation, 10)
}

var errMalformedMeta = errors.New("malformed gossip member metadata")

// parseMember is the inverse of memberName and encodeMeta.
func parseMember(name string, meta []byte) (m Member, cluster string, err error) {
	const fixed = 7
	cut := strings.LastIndexByte(name, '#')
	if cut < 1 || len(meta) < fixed || len(meta) < fixed+int(meta[fixed-1]) {
		return m, "", errMalformedMeta
	}
	if m.Incarnation, err = strconv.ParseUint(name[cut+1:], 10, 64); err != nil {
		return m, "", errMalformedMeta
	}
	text := string(meta[fixed:])
	m.Name, m.MinProtocol, m.MaxProtocol, m.NodeID = name[:cut], meta[0], meta[1], binary.BigEndian.Uint32(meta[2:])
	cluster, m.Address = text[:meta[fixed-1]], text[meta[fixed-1]:]
	return m, cluster, nil
}

// delegate implements memberlist's callbacks. memberlist calls them with its locks held, so they
// must not block.
type delegate struct {
	clusterID string
	meta      []byte
	transport *memberlistTransport
	changed   chan struct{} // wakes notifyLoop

	memberlist.TransmitLimitedQueue // provides GetBroadcasts; always empty

	mu      sync.Mutex // guards the following
	changes []change
	live    map[string]Member     // by memberName
	lost    map[string]lostMember // by name
}

// lostMember is a member that has left, failed or is on the other side of a partition.
type lostMember struct {
	address string
	at      time.Time
}

type change struct {
	member Member
	alive  bool
}

// NotifyAlive implements memberlist.AliveDelegate. It rejects nodes of other clusters and registers
// the address of each member.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	m, cluster, err := parseMember(n.Name, n.Meta)
	switch {
	case err != nil:
		return err
	case cluster != d.clusterID:
		return fmt.Errorf("%s belongs to cluster %q", m.Name, cluster)
	case !virtualIP(m.Address).Equal(net.IP(n.Addr)):
		return errMalformedMeta
	}
	d.transport.register(m.Address)
	return nil
}

// recordChange queues a membership change for notifyLoop and updates the live and lost members.
func (d *delegate) recordChange(n *memberlist.Node, alive bool) {
	m, _, err := parseMember(n.Name, n.Meta)
	if err != nil {
		return // NotifyAlive has already rejected it
	}
	d.mu.Lock()
	d.changes = append(d.changes, change{m, alive})
	if alive {
		d.live[n.Name] = m
		delete(d.lost, m.Name)
	} else {
		delete(d.live, n.Name)
		d.lost[m.Name] = lostMember{m.Address, time.Now()}
	}
	d.mu.Unlock()
	select {
	case d.changed <- struct{}{}:
	default:
	}
}

// notifyLoop passes queued changes to onChange. It runs on its own goroutine, so onChange may
// block.
func (d *delegate) notifyLoop(ctx context.Context, onChange func(Member, bool)) {
	for {
		select {
		case <-d.changed:
		case <-ctx.Done():
			return
		}
		d.mu.Lock()
		changes := d.changes
		d.changes = nil
		d.mu.Unlock()
		for _, c := range changes {
			if ctx.Err() != nil {
				return
			}
			onChange(c.member, c.alive)
		}
	}
}

// liveMembers returns the members that have joined and not left, in no order. It replaces
// Memberlist.Members, which returns pointers to nodes that memberlist keeps changing under its own
// lock: a node may be read only inside a callback.
func (d *delegate) liveMembers() []Member {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Collect(maps.Values(d.live))
}

// lostAddresses returns the addresses, by name, of the members lost within lostRetention. It
// forgets older ones.
func (d *delegate) lostAddresses() map[string]string {
	d.mu.Lock()
	defer d.mu.Unlock()
	addresses := map[string]string{}
	for name, l := range d.lost {
		if time.Since(l.at) > lostRetention {
			delete(d.lost, name)
		} else {
			addresses[name] = l.address
		}
	}
	return addresses
}

// removeLost stops the rejoin attempts for a member after a node at its address has responded.
// recordChange alone is not enough, because the node may have restarted before its previous
// incarnation was declared dead.
func (d *delegate) removeLost(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.lost, name)
}

// NotifyJoin, NotifyLeave and NotifyUpdate implement memberlist.EventDelegate.
func (d *delegate) NotifyJoin(n *memberlist.Node)  { d.recordChange(n, true) }
func (d *delegate) NotifyLeave(n *memberlist.Node) { d.recordChange(n, false) }

// NotifyUpdate does nothing, because a node's metadata does not change within an incarnation.
func (d *delegate) NotifyUpdate(*memberlist.Node) {}

// NodeMeta implements memberlist.Delegate. The remaining methods of that interface carry user data,
// which Leveret does not gossip.
func (d *delegate) NodeMeta(int) []byte { return d.meta }

// NotifyMsg is not used.
func (d *delegate) NotifyMsg([]byte) {}

// LocalState is not used.
func (d *delegate) LocalState(bool) []byte { return nil }

// MergeRemoteState is not used.
func (d *delegate) MergeRemoteState([]byte, bool) {}
