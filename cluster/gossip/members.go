// Package gossip discovers the nodes of a cluster and tracks which of them are alive. It runs
// hashicorp/memberlist over package transport. It only reports: it does not add voters, elect
// leaders or remove nodes.
//
// A node that has joined its cluster (transport.Transport.Join) opens Members and passes it the
// addresses of some other nodes. From then on it learns about all nodes:
//
//	members, err := gossip.Open(gossip.Options{
//		Transport: t,
//		OnChange:  func(m gossip.Member, alive bool) { ... },
//	})
//	err = members.Join("host2:25672", "host3:25672")
//
// Gossip detects a crash after 6 to 7 seconds. The sessions of package transport are faster.
//
// A gossip member is one incarnation of a node, so a restarted node is a new member. Otherwise
// memberlist would not accept the node again under a different address.
//
// members.go defines Members, transport.go carries memberlist's messages, and delegate.go
// implements its callbacks. The package runs four goroutines of its own: two forward packets and
// streams to memberlist, one calls OnChange, and one tries to rejoin lost members. Members.Close
// stops them.
package gossip

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/leveretmq/leveret/cluster/transport"
)

// Options configures Members.
type Options struct {
	Transport *transport.Transport // must have joined a cluster
	// OnChange is called serially when a member, including this node, joins or leaves. It may
	// block, but must not call Close.
	OnChange func(m Member, alive bool)
	Logger   *slog.Logger // nil means slog.Default
}

// Member is one incarnation of a cluster node.
type Member struct {
	Name        string
	Address     string
	NodeID      uint32
	Incarnation uint64
	// MinProtocol and MaxProtocol are the range of inter-node protocol versions that the node
	// speaks.
	MinProtocol, MaxProtocol uint8
}

// Members is this node's gossip view of the cluster.
type Members struct {
	list      *memberlist.Memberlist
	transport *memberlistTransport
	delegate  *delegate
	stop      context.CancelFunc
	tasks     sync.WaitGroup
	once      sync.Once
}

// Open starts gossiping.
func Open(o Options) (*Members, error) {
	self := o.Transport.Hello()
	if self.ClusterID == "" {
		return nil, errors.New("cannot start gossip before the node belongs to a cluster")
	}
	if self.Address == "" {
		return nil, errors.New("cannot start gossip: the node needs an address to advertise")
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.OnChange == nil {
		o.OnChange = func(Member, bool) {}
	}
	meta, err := encodeMeta(&self)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	m := &Members{stop: stop, transport: newTransport(ctx, o.Transport)}
	m.delegate = &delegate{clusterID: self.ClusterID, meta: meta, transport: m.transport,
		changed: make(chan struct{}, 1), live: map[string]Member{}, lost: map[string]lostMember{}}
	m.tasks.Go(func() { m.delegate.notifyLoop(ctx, o.OnChange) }) // all four goroutines exit on Close
	m.tasks.Go(m.transport.packetLoop)
	m.tasks.Go(m.transport.acceptLoop)
	m.list, err = memberlist.Create(m.config(&self, o.Logger))
	if err != nil {
		m.shutdown()
		return nil, fmt.Errorf("start gossip: %w", err)
	}
	m.tasks.Go(func() { m.rejoinLoop(ctx) })
	return m, nil
}

const (
	rejoinInterval = 10 * time.Second
	lostRetention  = 24 * time.Hour
)

// rejoinLoop periodically contacts lost members. memberlist stops contacting dead nodes, so without
// this loop the two sides of a partition would never find each other again.
func (m *Members) rejoinLoop(ctx context.Context) {
	ticker := time.NewTicker(rejoinInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		for name, address := range m.delegate.lostAddresses() {
			if m.Join(address) == nil {
				m.delegate.removeLost(name)
			}
		}
	}
}

func (m *Members) config(self *transport.Hello, logger *slog.Logger) *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = memberName(self)
	c.Transport = m.transport
	c.Delegate, c.Alive, c.Events = m.delegate, m.delegate, m.delegate
	c.EnableCompression = false // packets are small
	c.Logger = log.New(logAdapter{logger}, "", 0)
	return c
}

// Join contacts the nodes at the given addresses and exchanges member lists with them. It succeeds
// if at least one responds.
func (m *Members) Join(addresses ...string) error {
	var virtual []string
	for _, address := range addresses {
		virtual = append(virtual, m.transport.register(address))
	}
	_, err := m.list.Join(virtual)
	return err
}

// List returns the live members, including this node, sorted by name. For a node that has restarted
// it returns only the latest incarnation.
func (m *Members) List() []Member {
	list := m.delegate.liveMembers()
	slices.SortFunc(list, func(a, b Member) int {
		if a.Name != b.Name {
			return strings.Compare(a.Name, b.Name)
		}
		if a.Incarnation > b.Incarnation {
			return -1
		}
		return 1
	})
	return slices.CompactFunc(list, func(a, b Member) bool { return a.Name == b.Name })
}

// leaveTimeout is how long Close tries to announce that this node is leaving. Nodes that miss the
// announcement detect the departure as a failure.
const leaveTimeout = time.Second

// Close announces that this node is leaving and stops gossiping. It does not close the Transport.
func (m *Members) Close() error {
	var err error
	m.once.Do(func() {
		_ = m.list.Leave(leaveTimeout) // fails if no other node is reachable
		m.stop()
		err = m.list.Shutdown()
		m.shutdown()
	})
	return err
}

func (m *Members) shutdown() {
	m.stop()
	m.transport.Shutdown()
	m.tasks.Wait()
}

// logAdapter forwards memberlist's log lines, such as "[WARN] memberlist: text", to slog. It
// demotes warnings to Debug: memberlist warns twice a second about pings for a restarted node, and
// package transport already logs unreachable nodes.
type logAdapter struct{ logger *slog.Logger }

func (l logAdapter) Write(b []byte) (int, error) {
	level, text := slog.LevelDebug, strings.TrimSpace(string(b))
	for prefix, mapped := range map[string]slog.Level{
		"[DEBUG]": slog.LevelDebug, "[INFO]": slog.LevelDebug, "[WARN]": slog.LevelDebug, "[ERR]": slog.LevelWarn,
	} {
		if rest, found := strings.CutPrefix(text, prefix); found {
			level, text = mapped, strings.TrimPrefix(strings.TrimSpace(rest), "memberlist: ")
		}
	}
	l.logger.Log(context.Background(), level, "gossip", "says", text)
	return len(b), nil
}
