package bootstrap

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/internal/clocks"
)

// Path is the HTTP path at which a Discovery serves other nodes. It is part of the inter-node
// protocol.
const Path = "/founding"

const (
	pollInterval        = time.Second
	requestTimeout      = 3 * time.Second
	logInterval         = 10 * time.Second
	maxAnnouncementSize = 128 << 10 // bytes; enough for the longest seed list
)

// Options configures a Discovery.
type Options struct {
	Transport *transport.Transport
	Seeds     []string     // HOST:PORT addresses, in configuration order
	HasData   bool         // the node is not empty
	Logger    *slog.Logger // nil means slog.Default
	// Cluster is the ID of the cluster that the node's data directory belongs to, if any. The node
	// announces itself as a member from the start, although its Transport joins the cluster only
	// after recovery.
	Cluster string
	// OnWaiting, if set, is called once a second with a description of what Decide is waiting for.
	OnWaiting func(reason string)
	// OnSeed, if set, is called with the handshake of each seed that this node polls.
	OnSeed func(*transport.Hello)
}

// Discovery exchanges announcements with the seeds and decides whether this node bootstraps a
// cluster or joins one.
type Discovery struct {
	transport *transport.Transport
	logger    *slog.Logger
	onWaiting func(reason string)
	onSeed    func(*transport.Hello)
	changed   chan struct{} // wakes Decide after the view has changed

	mu   sync.Mutex // guards view
	view *view
}

// Open returns a Discovery that can answer other nodes as soon as it is registered under Path. It
// does not contact the seeds until Decide is called.
func Open(o Options) (*Discovery, error) {
	if err := validateSeeds(o.Seeds); err != nil {
		return nil, err
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.OnWaiting == nil {
		o.OnWaiting = func(string) {}
	}
	self := announcement{Node: o.Transport.Hello().Name, Seeds: o.Seeds}
	if o.HasData {
		self.Stage = stageHasData
	}
	if o.Cluster != "" {
		self.Stage, self.Cluster = stageMember, o.Cluster
	}
	v := newView(self, time.Now())
	if len(o.Seeds) < minReliableSeeds {
		v.dialWait = memberDialWait
	}
	return &Discovery{transport: o.Transport, logger: o.Logger, onWaiting: o.OnWaiting, onSeed: o.OnSeed,
		changed: make(chan struct{}, 1), view: v}, nil
}

// Decide polls the seeds until it can decide what this node does. It blocks for as long as required
// nodes are missing. It returns an error if ctx is canceled or an operator must intervene.
func (d *Discovery) Decide(ctx context.Context) (Decision, error) {
	ctx, stop := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer stop()
	d.mu.Lock()
	d.view.started = time.Now()
	seeds := d.view.self.Seeds
	d.mu.Unlock()
	for n, address := range seeds {
		tasks.Go(func() { d.pollSeed(ctx, n, address) }) // exits when Decide returns
	}
	ticker, report := time.NewTicker(pollInterval), time.NewTicker(logInterval)
	defer ticker.Stop()
	defer report.Stop()
	for {
		res, lines := d.decide()
		if res.err != nil || res.waitingFor == "" {
			return res.Decision, res.err
		}
		select {
		case <-d.changed:
		case <-ticker.C: // some rules depend on elapsed time
			d.onWaiting(res.waitingFor + "; " + strings.Join(lines, "; "))
		case <-report.C:
			d.logger.Warn("not accepting clients yet: waiting to form or join a cluster",
				"for", res.waitingFor, "seeds", lines)
		case <-ctx.Done():
			return Decision{}, ctx.Err()
		}
	}
}

func (d *Discovery) decide() (result, []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.refreshSelf()
	return d.view.decide(time.Now()), d.view.describeSeeds()
}

// ForceBootstrap tells the node, on an operator's command, to bootstrap a cluster without further
// waiting. The node still does not bootstrap if a seed reports an existing cluster.
func (d *Discovery) ForceBootstrap() {
	d.mu.Lock()
	d.view.force()
	d.mu.Unlock()
	d.signal()
}

func (d *Discovery) signal() {
	select {
	case d.changed <- struct{}{}:
	default:
	}
}

// refreshSelf copies this node's current state from the Transport into the view. d.mu must be held.
func (d *Discovery) refreshSelf() {
	self, g := &d.view.self, d.transport.Hello()
	if self.Incarnation = g.Incarnation; g.ClusterID != "" {
		self.Stage, self.Cluster = stageMember, g.ClusterID
	}
	if c, ok := d.transport.LastDialingMember(); ok {
		d.view.dialingMember = Decision{Cluster: c.ClusterID, Node: c.Name, Address: c.Address}
	}
}

func (d *Discovery) localAnnouncement() announcement {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.refreshSelf()
	return d.view.self
}

// pollSeed exchanges announcements with seed n once every pollInterval, until ctx is canceled or
// the seed turns out to be this node.
func (d *Discovery) pollSeed(ctx context.Context, n int, address string) {
	for {
		local := d.localAnnouncement()
		remote, err := d.exchange(ctx, address, local)
		if ctx.Err() != nil {
			return
		}
		outcome := outcomeOf(err)
		d.recordResult(n, remote, outcome, err, local.Stage)
		if outcome == outcomeSelf {
			return
		}
		if !clocks.Sleep(pollInterval, ctx.Done()) {
			return
		}
	}
}

// recordResult updates the view with the result of one request to seed n.
func (d *Discovery) recordResult(n int, remote announcement, o outcome, err error, localStage stage) {
	d.mu.Lock()
	differs := false
	if o == outcomeResponded {
		differs = d.view.recordResponse(n, remote, localStage, time.Now())
	} else {
		d.view.recordFailure(n, o, err, localStage, time.Now())
	}
	d.mu.Unlock()
	d.afterAnnouncement(differs, &remote)
}

// afterAnnouncement warns if the remote node's seed list differs, and wakes Decide.
func (d *Discovery) afterAnnouncement(differs bool, remote *announcement) {
	if differs {
		d.logger.Warn("another node has a different seed list; configure the same seeds in the same order on all nodes",
			"node", remote.Node, "its_seeds", remote.Seeds, "seeds", d.localAnnouncement().Seeds)
	}
	d.signal()
}

// outcomeOf classifies the error returned by exchange.
func outcomeOf(err error) outcome {
	if err == nil {
		return outcomeResponded
	}
	if r, ok := errors.AsType[*transport.Refusal](err); ok {
		switch r.Reason {
		case transport.ReasonSelfDial:
			return outcomeSelf
		case transport.ReasonCluster:
			return outcomeOtherCluster
		}
	}
	if dnsErr, ok := errors.AsType[*net.DNSError](err); ok && dnsErr.IsNotFound {
		return outcomeNoSuchHost
	}
	return outcomeUnreachable
}

// exchange sends this node's announcement to address and returns the remote node's. Each request
// uses a new connection, so that it reaches whichever node has the name now. It avoids http.Client,
// which would keep dialing after ctx is canceled.
func (d *Discovery) exchange(ctx context.Context, address string, local announcement) (remote announcement, err error) {
	body, err := json.Marshal(local)
	if err != nil {
		return remote, err
	}
	request, err := http.NewRequest(http.MethodPost, Path, bytes.NewReader(body))
	if err != nil {
		return remote, err
	}
	request.Host, request.Close = address, true
	request.Header.Set("Content-Type", "application/json")
	ctx, stop := context.WithTimeout(ctx, requestTimeout)
	defer stop()
	conn, err := d.transport.DialHTTP(ctx, "tcp", address)
	if err != nil {
		return remote, err
	}
	defer conn.Close()
	if c, ok := conn.(*transport.Conn); ok && d.onSeed != nil {
		d.onSeed(&c.Hello)
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err = request.Write(conn); err != nil {
		return remote, fmt.Errorf("send discovery request to the node at %s: %w", address, err)
	}
	response, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxAnnouncementSize)), request)
	if err != nil {
		return remote, fmt.Errorf("no discovery response from the node at %s: %w", address, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return remote, fmt.Errorf("the node at %s responded with %s", address, response.Status)
	}
	return readAnnouncement(response.Body)
}

func readAnnouncement(from io.Reader) (s announcement, err error) {
	if err = json.NewDecoder(io.LimitReader(from, maxAnnouncementSize)).Decode(&s); err != nil {
		return s, fmt.Errorf("invalid discovery announcement: %w", err)
	}
	return s, s.validate()
}

// ServeHTTP records another node's announcement and responds with this node's.
func (d *Discovery) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		http.Error(w, "use POST", http.StatusMethodNotAllowed)
		return
	}
	remote, err := readAnnouncement(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	d.mu.Lock()
	d.refreshSelf()
	differs := d.view.observe(remote)
	local := d.view.self // read under the same lock as observe, so that it is not older
	d.mu.Unlock()
	d.afterAnnouncement(differs, &remote)
	w.Header().Set("Content-Type", "application/json")
	if err = json.NewEncoder(w).Encode(local); err != nil {
		d.logger.Debug("cannot send a discovery response", "node", remote.Node, "err", err)
	}
}
