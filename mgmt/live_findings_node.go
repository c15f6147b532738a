package mgmt

import (
	"net"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/mgmt/diagnose"
)

// This file has the findings that are not about a single queue, and the endpoints that list findings.

const (
	unroutableWindow         = time.Hour
	certificateWarningPeriod = 30 * 24 * time.Hour
)

// nodeFindings returns the findings that are not about a single queue.
func (d *diagnosis) nodeFindings() (all []diagnose.Finding) {
	b, archives := d.broker, d.broker.Archives.Node()
	all = slices.Concat(
		d.alarmFindings(),
		d.stateLimitFindings(),
		d.idleBacklogFindings(),
		d.parkedExchangeFindings(),
		d.certificateFindings(),
		d.backupFindings(),
		d.configFindings(),
		d.guestLoginFindings(),
		d.missingProtectionFindings(),
		d.kafkaFindings(),
		d.partitionFindings(),
		d.replicationFindings(),
		d.springFindings(),
		d.linkFindings(),
		d.scheduleFindings(),
		zoneFindings(b.Nodes.List(), b.Nodes.PlacementTag(), b.Nodes.ZoneRisks()),
		archiveFindings(archives.Stats(), archives.Streams()),
		compactedStreamFindings(b.NodeName(), b.Compaction.Streams()),
		damageFindings(b.DamagedStreams()),
	)
	if b.Faults.Injector() != nil {
		all = append(all, diagnose.New("testing_mode"))
	}
	if m := d.missedCancellation.Load(); m != nil && d.now.Sub(m.at) <= unroutableWindow {
		all = append(all, diagnose.New("cancellation_missed", "queue", m.queue, "last_at", m.at.UnixMilli()).In(m.vhost))
	}
	for _, v := range d.broker.VHosts.List() {
		all = append(all, d.unroutableFindings(v.Name)...)
	}
	return all
}

// missedCancellation is a cancellation whose task may still be delivered.
type missedCancellation struct {
	vhost, queue string
	at           time.Time
}

func (d *diagnosis) alarmFindings() (all []diagnose.Finding) {
	r := d.node.resources()
	own := d.broker.Alarms.Local()
	for _, a := range d.broker.Alarms.Raised() {
		if !own[a] { // the node that raised the alarm reports it
			continue
		}
		f := diagnose.New("alarm", "alarm", string(a), "disk_free", r.DiskFree, "disk_free_limit", r.DiskLimit,
			"mem_used", r.MemoryUsed, "mem_limit", r.MemoryLimit).As(string(a))
		if a == broker.MemoryAlarm {
			f.Evidence["largest"] = largestUser(d.memory(r.MemoryUsed), r.MemoryUsed)
		}
		all = append(all, f)
	}
	if r.DiskStall > 0 {
		all = append(all, diagnose.New("disk_stalled", "sync_time_ms", r.DiskStall.Milliseconds()))
	}
	return all
}

func (d *diagnosis) certificateFindings() (all []diagnose.Finding) {
	for _, l := range d.node.listeners() {
		if l.NotAfter.IsZero() || l.NotAfter.Sub(d.now) > certificateWarningPeriod {
			continue
		}
		_, port := l.ipPort()
		all = append(all, diagnose.New("certificate", "protocol", l.Protocol, "port", port, "ends_at", l.NotAfter.UnixMilli()))
	}
	return all
}

// ConfigProblem is a setting that is not in effect although the operator may rely on it.
type ConfigProblem struct {
	Origin string // where the setting is, such as "rabbitmq.conf:12"
	Text   string // names the setting and the consequence
	Fix    string // the next step
}

// configFindings returns the problems of the configuration with which the node started.
func (d *diagnosis) configFindings() (all []diagnose.Finding) {
	finding := func(p ConfigProblem) diagnose.Finding {
		return diagnose.New("configuration_error", "origin", p.Origin, "problem", p.Text, "fix", p.Fix)
	}
	for _, p := range d.node.ConfigProblems {
		all = append(all, finding(p).As("restart"))
	}
	if d.node.RevocationProblems != nil { // a new list needs no restart
		for _, p := range d.node.RevocationProblems() {
			all = append(all, finding(p))
		}
	}
	return all
}

// missingProtectionFindings returns one finding for each virtual host and each protection that
// queues in it ask for but do not have.
func (d *diagnosis) missingProtectionFindings() (all []diagnose.Finding) {
	for _, u := range d.broker.Policies.UnprotectedQueues() {
		all = append(all, diagnose.New("missing_protection", "key", u.Key, "queue", u.First, "queues", u.Count,
			"problem", u.Problem, "fix", u.Fix).In(u.VHost))
	}
	return all
}

// guestLoginFindings checks whether remote clients can log in as guest with the default password.
func (d *diagnosis) guestLoginFindings() []diagnose.Finding {
	u, err := d.broker.Users.Get("guest")
	if err != nil || d.broker.Auth.IsLoopbackUser("guest") || !u.Matches("guest") {
		return nil
	}
	for _, l := range d.node.listeners() {
		if a, ok := l.Addr.(*net.TCPAddr); ok && !a.IP.IsLoopback() && l.Protocol != "http/prometheus" &&
			l.Protocol != "https/prometheus" {
			return []diagnose.Finding{diagnose.New("guest", "address", a.String(), "private", d.broker.Auth.HasPrivateGuest())}
		}
	}
	return nil
}

// unroutableFindings returns one finding per exchange that recently dropped unroutable messages. It
// ignores mandatory messages, which were returned to their publishers. Broadcasts without listeners are only a note,
// and are left out if the exchange has also dropped other messages.
func (d *diagnosis) unroutableFindings(vhost string) (all []diagnose.Finding) {
	byExchange := map[string]*broker.Unroutable{}
	keys := map[string]int{}
	for _, u := range d.broker.Views.Unroutable(vhost) { // newest first
		switch prev := byExchange[u.Exchange]; {
		case u.Mandatory || d.now.Sub(u.Last) > unroutableWindow:
			continue
		case prev == nil || prev.Broadcast && !u.Broadcast:
			byExchange[u.Exchange], keys[u.Exchange] = &u, 0
		case u.Broadcast && !prev.Broadcast:
			continue
		default:
			prev.Count += u.Count
			if u.First.Before(prev.First) {
				prev.First = u.First
			}
		}
		keys[u.Exchange]++
	}
	for name, u := range byExchange {
		f := diagnose.New("unroutable", "count", u.Count, "routing_key", u.RoutingKey, "routing_keys", keys[name],
			"last_at", u.Last.UnixMilli()).In(vhost).StartedAt(u.First)
		f.Exchange, f.Messages = name, int(min(u.Count, 1<<31))
		if u.Broadcast {
			f = f.As("broadcast")
		}
		all = append(all, f)
	}
	return all
}

// indexOfFinding returns the position of an earlier report of the same problem, or -1.
func indexOfFinding(all []diagnose.Finding, f *diagnose.Finding) int {
	return slices.IndexFunc(all, func(other diagnose.Finding) bool { return other.Identity() == f.Identity() })
}

// visibleFindings describes the findings that the user may see, in one virtual host or, if vhost is
// empty, in all. It groups many queues with one cause into one finding.
func (c *request) visibleFindings(shown []*trackedFinding, vhost string) []diagnose.Finding {
	canSee, queuesByCode := c.vhostFilter(), map[string]int{}
	visible := slices.DeleteFunc(slices.Clone(shown), func(f *trackedFinding) bool {
		hidden := f.VHost != "" && (!canSee(f.VHost) || vhost != "" && f.VHost != vhost) ||
			f.Audience == diagnose.Administrators && !c.isAdmin() || f.Audience == diagnose.Monitoring && !c.isMonitor()
		if !hidden && f.Queue != "" {
			queuesByCode[f.Code]++
		}
		return hidden
	})
	all, reported := []diagnose.Finding{}, map[string]bool{}
	for _, f := range visible {
		queues := min(len(f.Queue), 1)
		if n := queuesByCode[f.Code]; n >= diagnose.MinGrouped && queues > 0 {
			if reported[f.Code] {
				continue
			}
			queues, reported[f.Code] = n, true
		}
		listed := f.Finding
		listed.Queues, listed.Node, listed.Evidence = queues, c.srv.nodeName(), c.resolvedEvidence(f)
		all = append(all, listed.Describe())
	}
	return all
}

// attention lists the current findings.
func (c *request) attention(in *api.FindingsQuery) ([]diagnose.Finding, error) {
	v := c.srv.feed.snapshot(true)
	shown := v.findings
	if in.All {
		shown = v.all
	}
	found := c.visibleFindings(shown, "")
	if c.peerResponses != nil {
		missing := c.srv.peerNames()
		for _, t := range c.peerResponses {
			found = append(found, c.decodeFindings(t.body)...)
			missing = slices.DeleteFunc(missing, func(node string) bool { return node == t.node })
		}
		found = c.mergeFindings(found, missing, "")
	}
	return found, nil
}

// explanation is not in package api, which imports no part of the broker.
type explanation struct {
	Causes []diagnose.Finding `json:"causes"`
}

// explain lists the reasons why a queue's messages are not being delivered.
func (c *request) explain() (out explanation, _ error) {
	if err := c.checkQueueAccess(broker.Read); err != nil {
		return out, err
	}
	ref, ok := c.broker().Views.QueueRef(c.vhost(), c.vars["queue"])
	if !ok {
		return out, notFound()
	}
	var q broker.QueueView
	ref.View(&q)
	for _, f := range diagnose.Explain(c.broker(), ref, &q, c.queueRates(&q)) {
		f.VHost, f.Queue, f.Node = q.VHost, q.Name, c.srv.nodeName()
		out.Causes = append(out.Causes, f.Describe())
	}
	return out, nil
}

// deadLetters lists where each queue routes its dead-lettered messages.
func (c *request) deadLetters() (all []api.DeadLetterRoute, _ error) {
	routes, ok := c.broker().Views.DeadLetterRoutes(c.vhost())
	if !ok {
		return nil, notFound()
	}
	for _, r := range routes {
		all = append(all,
			api.DeadLetterRoute{Queue: r.Queue, Exchange: r.Exchange, RoutingKey: r.RoutingKey, Targets: r.Targets})
	}
	return all, nil
}
