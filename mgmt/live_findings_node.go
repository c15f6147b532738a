package mgmt

import (
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// This file has the findings that are not about a single queue, and the JSON form of all findings.

const (
	unroutableWindow         = time.Hour
	certificateWarningPeriod = 30 * 24 * time.Hour
)

// nodeFindings returns the findings that are not about a single queue.
func (d *diagnosis) nodeFindings() (all []finding) {
	all = append(all, d.alarmFindings()...)
	all = append(all, d.stateLimitFindings()...)
	all = append(all, d.idleBacklogFindings()...)
	all = append(all, d.parkedExchangeFindings()...)
	all = append(all, d.certificateFindings()...)
	all = append(all, d.configFindings()...)
	all = append(all, d.testingModeFindings()...)
	all = append(all, d.missingProtectionFindings()...)
	all = append(all, d.kafkaFindings()...)
	all = append(all, d.partitionFindings()...)
	all = append(all, zoneFindings(d.broker.Nodes.List(), d.broker.Nodes.PlacementTag(), d.broker.Nodes.ZoneRisks())...)
	all = append(all, d.replicationFindings()...)
	all = append(all, d.springFindings()...)
	all = append(all, d.linkFindings()...)
	all = append(all, d.scheduleFindings()...)
	all = append(all,
		archiveFindings(d.broker.NodeName(), d.broker.Archives.Node().Stats(), d.broker.Archives.Node().Streams())...)
	all = append(all, compactedStreamFindings(d.broker.NodeName(), d.broker.Compaction.Streams())...)
	all = append(all, damageFindings(d.broker.DamagedStreams())...)
	if f, open := d.guestLoginFinding(); open {
		all = append(all, f)
	}
	if m := d.missedCancellation.Load(); m != nil && d.now.Sub(m.at) <= unroutableWindow {
		all = append(all, m.finding())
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

func (m *missedCancellation) finding() finding {
	f := nodeFinding("cancellation_missed", fmt.Sprintf("a cancellation in queue %q in virtual host %q at %s may have "+
		"missed its task, which was unacknowledged or waits in Celery's delay queues",
		m.queue, m.vhost, m.at.UTC().Format(time.RFC3339)),
		"use `cancel_message --held` for unacknowledged tasks, Celery's revoke for countdown tasks, and "+
			"`replay --skip-cancelled` to keep cancelled tasks out of replays",
		object{{"queue", m.queue}, {"last_at", m.at.UnixMilli()}})
	f.queue.vhost = m.vhost
	return f
}

// nodeFinding returns a finding that is not about a single queue. Such findings are shown and
// cleared without delay.
func nodeFinding(code, text, fix string, evidence object) finding {
	return finding{findingKey: findingKey{code: code}, severity: severityByCode[code], evidence: evidence, text: text,
		fix: fix, immediate: true}
}

func (d *diagnosis) alarmFindings() (all []finding) {
	r := d.node.resources()
	own := d.broker.Alarms.Local()
	for _, a := range d.broker.Alarms.Raised() {
		if !own[a] { // the node that raised the alarm reports it
			continue
		}
		f := nodeFinding("alarm", fmt.Sprintf("the %s alarm is in effect, so publishers are blocked", a),
			"free memory or disk space, or adjust vm_memory_high_watermark or disk_free_limit; consumers are not blocked",
			object{{"alarm", string(a)}, {"disk_free", r.DiskFree}, {"disk_free_limit", r.DiskLimit},
				{"mem_used", r.MemoryUsed}, {"mem_limit", r.MemoryLimit}})
		if f.key = string(a); a == broker.MemoryAlarm {
			f.evidence = append(f.evidence, field{"largest", largestUser(d.memory(r.MemoryUsed), r.MemoryUsed)})
		}
		all = append(all, f)
	}
	if r.DiskStall > 0 {
		all = append(all, nodeFinding("disk_stalled",
			fmt.Sprintf("the disk is stalled: a sync takes %v", r.DiskStall.Round(100*time.Millisecond)),
			"check the volume of the data directory and its I/O limits", object{{"sync_time_ms", r.DiskStall.Milliseconds()}}))
	}
	return all
}

func (d *diagnosis) certificateFindings() (all []finding) {
	for _, l := range d.node.listeners() {
		if l.NotAfter.IsZero() || l.NotAfter.Sub(d.now) > certificateWarningPeriod {
			continue
		}
		_, port := l.ipPort()
		f := nodeFinding("certificate", fmt.Sprintf("the TLS certificate of the %s listener on port %d expires at %s",
			l.Protocol, port, l.NotAfter.UTC().Format(time.RFC3339)),
			"replace the certificate file; new connections then use the new certificate", object{{"protocol", l.Protocol}, {"port", port}, {"ends_at", l.NotAfter.UnixMilli()}})
		f.key, f.access = fmt.Sprint(port), accessMonitor
		all = append(all, f)
	}
	return all
}

// ConfigProblem is a setting that is not in effect although the operator may rely on it.
type ConfigProblem struct {
	Origin string // where the setting is, such as "rabbitmq.conf:12"
	Text   string // names the setting and the consequence
	Fix    string // the next step
}

// configFindings returns the problems of the configuration with which the node started. The text
// names the node, because the findings of all nodes are listed together.
func (d *diagnosis) configFindings() (all []finding) {
	var problems []ConfigProblem
	for _, p := range d.node.ConfigProblems {
		problems = append(problems, ConfigProblem{p.Origin, p.Text, p.Fix + "; then restart the node"})
	}
	if d.node.RevocationProblems != nil { // a new list needs no restart
		problems = append(problems, d.node.RevocationProblems()...)
	}
	for _, p := range problems {
		f := nodeFinding("configuration_error", "node "+d.broker.NodeName()+": "+p.Origin+": "+p.Text,
			p.Fix, object{{"origin", p.Origin}})
		f.key, f.severity, f.access = p.Origin+p.Text, severityWarn, accessMonitor
		all = append(all, f)
	}
	return all
}

// missingProtectionFindings returns one finding for each virtual host and each protection that
// queues in it ask for but do not have.
func (d *diagnosis) missingProtectionFindings() (all []finding) {
	for _, u := range d.broker.Policies.UnprotectedQueues() {
		queues := fmt.Sprintf("queue %q", u.First)
		if u.Count > 1 {
			queues += fmt.Sprintf(" and %d more", u.Count-1)
		}
		f := nodeFinding("missing_protection",
			fmt.Sprintf("%s has no effect on %s in virtual host %q: %s", u.Key, queues, u.VHost, u.Problem), u.Fix,
			object{{"key", u.Key}, {"queue", u.First}, {"queues", u.Count}})
		f.severity, f.queue.vhost, f.key = severityWarn, u.VHost, u.Key
		all = append(all, f)
	}
	return all
}

// guestLoginFinding checks whether remote clients can log in as guest with the default password.
func (d *diagnosis) guestLoginFinding() (f finding, found bool) {
	u, err := d.broker.Users.Get("guest")
	if err != nil || d.broker.Auth.IsLoopbackUser("guest") || !u.Matches("guest") {
		return f, false
	}
	for _, l := range d.node.listeners() {
		if a, ok := l.Addr.(*net.TCPAddr); ok && !a.IP.IsLoopback() && l.Protocol != "http/prometheus" &&
			l.Protocol != "https/prometheus" {
			who := "anyone"
			if d.broker.Auth.HasPrivateGuest() {
				who = "anyone with a private address"
			}
			f = nodeFinding("guest", fmt.Sprintf("%s who can reach %s can log in as guest with the default password", who, a),
				"delete the user guest or change its password", object{{"address", a.String()}})
			f.access = accessAdmin
			return f, true
		}
	}
	return f, false
}

// unroutableFindings returns one finding per exchange that recently dropped unroutable messages. It
// ignores mandatory messages, which were returned to their publishers. Broadcasts without listeners are only a note,
// and are left out if the exchange has also dropped other messages.
func (d *diagnosis) unroutableFindings(vhost string) (all []finding) {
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
			prev.First = earlier(prev.First, u.First)
		}
		keys[u.Exchange]++
	}
	for name, u := range byExchange {
		keyText := fmt.Sprintf("routing key %q", u.RoutingKey)
		if n := keys[name]; n > 1 {
			keyText += fmt.Sprintf(" and %d more", n-1)
		}
		f := nodeFinding("unroutable", fmt.Sprintf("%d unroutable messages to exchange %q with %s in virtual host %q were dropped because no binding matched, most recently at %s",
			u.Count, name, keyText, vhost, u.Last.UTC().Format(time.RFC3339)),
			"bind a queue to the exchange, or configure an alternate exchange",
			object{{"count", u.Count}, {"routing_key", u.RoutingKey}, {"routing_keys", keys[name]},
				{"last_at", u.Last.UnixMilli()}})
		f.queue.vhost, f.exchange, f.since = vhost, name, u.First
		f.messages = int(min(u.Count, 1<<31))
		if u.Broadcast {
			f.severity, f.fix = severityNote, "no action is needed for a broadcast without listeners; otherwise, "+f.fix
		}
		all = append(all, f)
	}
	return all
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// visibleFindings formats the findings that the user may see, in one virtual host or, if vhost is
// empty, in all. It groups many queues with one cause into one finding. problems is the number of
// findings that are more severe than a note.
func (c *request) visibleFindings(shown []*finding, vhost string) (all []object, problems int) {
	canSee, queuesByCode := c.vhostFilter(), map[string]int{}
	visible := slices.DeleteFunc(slices.Clone(shown), func(f *finding) bool {
		in := f.queue.vhost
		hidden := in != "" && (!canSee(in) || vhost != "" && in != vhost) || f.access == accessAdmin && !c.isAdmin() ||
			f.access == accessMonitor && !c.isMonitor()
		if !hidden && f.queue.name != "" {
			queuesByCode[f.code]++
		}
		return hidden
	})
	all, reported := []object{}, map[string]bool{}
	for _, f := range visible {
		queues := min(len(f.queue.name), 1)
		if n := queuesByCode[f.code]; n >= minGroupedFindings && queues > 0 {
			if reported[f.code] {
				continue
			}
			queues, reported[f.code] = n, true
		}
		if f.severity != severityNote {
			problems++
		}
		all = append(all, append(f.object(queues, c.resolvedEvidence(f)), field{"node", c.srv.nodeName()}))
	}
	return all, problems
}

// groupSeparator stands between the number of grouped queues and the text for the first of them.
// groupFindings searches for it in the findings of other nodes, so it must be the same in all
// versions.
const groupSeparator = " queues, the fullest is "

func (f *finding) object(queues int, evidence object) object {
	text := f.text
	switch {
	case queues > 0 && f.messages < 0:
		text = fmt.Sprintf("queue %q in virtual host %q: %s", f.queue.name, f.queue.vhost, text)
	case queues > 0:
		text = fmt.Sprintf("queue %q in virtual host %q, %d messages: %s", f.queue.name,
			f.queue.vhost, f.messages, text)
	}
	if queues > 1 {
		text = fmt.Sprint(queues, groupSeparator, text)
	}
	return object{{"severity", f.severity}, {"code", f.code}, {"vhost", f.queue.vhost}, {"queue", f.queue.name},
		{"exchange", f.exchange}, {"queues", queues},
		{"since", f.since.UnixMilli()}, {"evidence", evidence}, {"text", text}, {"fix", f.fix}}
}

// attention lists the current findings.
func (c *request) attention() error {
	v := c.srv.feed.snapshot(true)
	shown := v.findings
	if c.query.Get("all") == "true" {
		shown = v.all
	}
	found, _ := c.visibleFindings(shown, "")
	if c.peerResponses != nil {
		return c.respond(c.clusterFindings(found))
	}
	return c.respond(found)
}

// deadLetters lists where each queue routes its dead-lettered messages.
func (c *request) deadLetters() error {
	routes, ok := c.broker().Views.DeadLetterRoutes(c.vhost())
	if !ok {
		return notFound()
	}
	all := make([]object, 0, len(routes))
	for _, r := range routes {
		var key any
		if r.RoutingKey != nil {
			key = *r.RoutingKey
		}
		all = append(all, object{{"queue", r.Queue}, {"exchange", r.Exchange}, {"routing_key", key},
			{"targets", r.Targets}})
	}
	return c.respond(all)
}
