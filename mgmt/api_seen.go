package mgmt

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/queue"
)

// A request that removes messages can carry the number that its user saw; queue.Seen has the rule. One queue checks it
// under its own mutex, on the node that hosts it. A removal from several queues or nodes is counted just before.

const seenParameter = "seen_messages"

// seenRoutes are the routes that check seenParameter. All others refuse it.
var seenRoutes = []string{
	"DELETE /api/queues/{vhost}/{queue}", "DELETE /api/queues/{vhost}/{queue}/contents",
	"POST /api/leveret/queues/{vhost}/{queue}/redrive", "DELETE /api/stream/super-streams/{vhost}/{name}",
	"DELETE /api/exchanges/{vhost}/{exchange}", "DELETE /api/leveret/exchanges/{vhost}/{exchange}/parked",
	"DELETE /api/vhosts/{vhost}", "DELETE /api/leveret/mqtt/retained/{vhost}",
	"PUT /api/policies/{vhost}/{name}", "DELETE /api/policies/{vhost}/{name}",
	"PUT /api/operator-policies/{vhost}/{name}", "DELETE /api/operator-policies/{vhost}/{name}",
	"POST /api/definitions", "POST /api/definitions/{vhost}", "PUT /api/leveret/streams/{vhost}/{name}/config",
}

func (r *route) checksSeen() bool { return slices.Contains(seenRoutes, r.method+" "+r.path) }

// parseSeen sets c.seen.
func (r *route) parseSeen(c *request) error {
	values := c.query[seenParameter]
	if values == nil {
		return nil
	}
	if !r.checksSeen() {
		return badField(seenParameter, "is not supported by this endpoint")
	}
	n, err := strconv.Atoi(values[0])
	if err != nil || n < 0 || len(values) > 1 {
		return badField(seenParameter, "must be one integer that is not negative")
	}
	c.seen = queue.Seen{Messages: n, IsSet: true}
	if c.peer != nil { // the calling node may have learned the cluster version first
		return nil
	}
	return c.checkSeenIsSupported()
}

func (c *request) checkSeenIsSupported() error {
	if c.broker().Version.MixedCluster() {
		return countUnknown("a rolling upgrade is in progress")
	}
	return nil
}

// seenHealth succeeds if every node checks seenParameter. Clients ask first, because an older node ignores it.
func (c *request) seenHealth() error {
	if err := c.checkSeenIsSupported(); err != nil {
		return err
	}
	return c.respondHealthy()
}

func countUnknown(why string) error {
	return &apiError{http.StatusConflict, "count_unknown", "the number of messages cannot be checked, because " + why}
}

// fromSeenError converts the refusals of a request with a count, and returns any other error unchanged.
func fromSeenError(err error) error {
	if e, ok := errors.AsType[*queue.GrownError](err); ok {
		return &apiError{http.StatusConflict, "count_changed", e.Error()}
	}
	if errors.Is(err, broker.ErrNotCounted) {
		return countUnknown(err.Error())
	}
	return err
}

// forwardIfSeen runs a request with a count on the node that hosts the queue in the path.
func (r *route) forwardIfSeen(c *request) error {
	if !c.seen.IsSet {
		return r.handle(c)
	}
	err := r.forwardToLeader(c)
	if e, ok := errors.AsType[*apiError](err); ok && e.status == http.StatusServiceUnavailable {
		return broker.ErrNotCounted
	}
	return err
}

// checkSeen refuses a request whose count does not cover the result of count. unknown names a part that could not be
// counted, or is "". The node that a client has sent the request to checks it for the whole cluster.
func (c *request) checkSeen(count func() (n int, unknown string, err error)) error {
	if !c.seen.IsSet || c.peer != nil {
		return nil
	}
	n, unknown, err := count()
	if err == nil {
		err = c.seen.Check(n)
	}
	if err == nil && unknown != "" {
		err = countUnknown(unknown + " is unavailable")
	}
	return err
}

// storedPath is the endpoint at which a node reports its storedCounts to another.
const storedPath = "stored"

// storedCounts holds message counts of a virtual host, by the name of the queue or exchange.
type storedCounts struct {
	Queues, Delayed, Parked map[string]int
	Ready                   map[string]queue.Load
	silent                  []string // the nodes that have not reported
}

// localStored returns the counts of this node. A query with "exchanges" omits the queues, and one with
// "ready" sets Ready instead of Queues.
func (s *Server) localStored(query url.Values) storedCounts {
	all := storedCounts{Queues: map[string]int{}, Delayed: map[string]int{}, Parked: map[string]int{},
		Ready: map[string]queue.Load{}}
	in := func(vhost string) bool { return vhost == query.Get("vhost") }
	for _, x := range s.opt.Broker.Views.Exchanges(in) {
		if x.Delayed != nil {
			all.Delayed[x.Name] = *x.Delayed
		}
		if x.Parked != nil {
			all.Parked[x.Name] = x.Parked.Messages
		}
	}
	if query.Has("exchanges") {
		return all
	}
	for _, q := range s.opt.Broker.Views.QueueRefs(in) {
		if stats, ok := q.HostedStats(); ok && query.Has("ready") {
			all.Ready[q.Name()] = queue.Load{Messages: stats.Ready, Bytes: stats.ReadyBytes}
		} else if ok {
			all.Queues[q.Name()] = stats.Stored()
		}
	}
	return all
}

// clusterStored is localStored for all nodes, by default in the virtual host of the request.
func (c *request) clusterStored(query url.Values) storedCounts {
	if !query.Has("vhost") {
		query.Set("vhost", c.vhost())
	}
	var parts []storedCounts
	var silent []string
	if !c.srv.isStandalone() {
		silent = c.srv.peerNames()
		c.queryPeers(storedPath, query.Encode(), false, func(node string, body []byte) {
			if part := (storedCounts{}); json.Unmarshal(body, &part) == nil {
				parts, silent = append(parts, part), without(silent, node)
			}
		})
	}
	all := c.srv.localStored(query)
	all.silent = silent
	for _, part := range parts {
		for name, n := range part.Queues { // a deposed leader may still report its queue
			all.Queues[name] = max(all.Queues[name], n)
		}
		maps.Copy(all.Ready, part.Ready)
		for name, n := range part.Delayed {
			all.Delayed[name] += n
		}
		for name, n := range part.Parked {
			all.Parked[name] += n
		}
	}
	return all
}

func (s *storedCounts) sumQueues(names []string) (sum int, unknown string) {
	for _, name := range names {
		n, ok := s.Queues[name]
		if sum += n; !ok {
			unknown = fmt.Sprintf("queue '%s'", name)
		}
	}
	return sum, unknown
}

// sumExchanges adds up counts, which is s.Delayed or s.Parked. Any node may have delayed messages.
func (s *storedCounts) sumExchanges(counts map[string]int, names ...string) (sum int, unknown string) {
	for _, name := range names {
		n, delays := counts[name]
		if sum += n; delays && len(s.silent) > 0 {
			unknown = "node " + s.silent[0]
		}
	}
	return sum, unknown
}

// countVHost, like the following methods, is an argument for checkSeen.
func (c *request) countVHost() (int, string, error) {
	var names []string
	for _, q := range c.broker().Views.QueueRefs(c.listScope()) {
		names = append(names, q.Name())
	}
	all := c.clusterStored(url.Values{})
	queued, unknown := all.sumQueues(names)
	delayed, node := all.sumExchanges(all.Delayed, slices.Collect(maps.Keys(all.Delayed))...)
	if unknown == "" {
		unknown = node
	}
	return queued + delayed, unknown, nil
}

func (c *request) countSuperStream() (int, string, error) {
	view, _ := c.broker().Views.SuperStream(c.vhost(), c.vars["name"]) // the deletion reports a missing one
	var names []string
	for _, p := range view.Partitions {
		names = append(names, p.Stream)
	}
	return c.countQueues(names)
}

func (c *request) countTopic(in api.TopicQuery) (int, string, error) {
	t, _ := c.findTopic(in) // the change reports a missing one
	var names []string
	for _, p := range t.Partitions {
		if p.Stream != "" {
			names = append(names, p.Stream)
		}
	}
	return c.countQueues(names)
}

func (c *request) countQueues(names []string) (int, string, error) {
	slices.Sort(names)
	n, unknown := new(c.clusterStored(url.Values{})).sumQueues(slices.Compact(names))
	return n, unknown, nil
}

func (c *request) countDelayed() (int, string, error) {
	all := c.clusterStored(url.Values{"exchanges": {""}})
	n, unknown := all.sumExchanges(all.Delayed, c.exchangeName())
	return n, unknown, nil
}

func (c *request) countParkedDelayed() (int, string, error) {
	all := c.clusterStored(url.Values{"exchanges": {""}})
	n, unknown := all.sumExchanges(all.Parked, c.exchangeName())
	return n, unknown, nil
}

// purgeParkedOnAllNodes checks the count before any node purges its part.
func (r *route) purgeParkedOnAllNodes(c *request) error {
	part := *r
	part.handler = (*request).purgeLocalParked
	return c.checkAndPurgeParked(func() error { return part.runOnAllNodes(c) })
}
