package mgmt

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/listenername"
	"github.com/leveretmq/leveret/mgmt/api"
)

var healthyResponse = object{{"status", "ok"}}

// respondUnhealthy responds to a failed health check with 503.
func (c *request) respondUnhealthy(reason string, extra ...field) error {
	c.w.Header().Set("Cache-Control", "no-cache")
	c.writeJSON(http.StatusServiceUnavailable,
		appendObject(nil, append(object{{"status", "failed"}, {"reason", reason}}, extra...)))
	return nil
}

func (c *request) respondHealthy() error { return c.respond(healthyResponse) }

// leaderHealth fails while a quorum queue whose name matches the pattern has no leader.
func (c *request) leaderHealth() error {
	match, err := compileFilter("", cmp.Or(c.vars["pattern"], ".*"))
	if err != nil {
		return badRequest("invalid_pattern")
	}
	var found list
	deadline := time.Now().Add(regexTimeout)
	for _, ref := range c.broker().Views.Leaderless(c.listScope()) {
		if _, name, kind := ref.Identity(); kind != stream && time.Now().Before(deadline) && match(name) {
			found = append(found, tree(healthQueueOf(&ref)))
		}
	}
	if len(found) == 0 {
		return c.respondHealthy()
	}
	return c.respondUnhealthy("Detected quorum queues without an elected leader", field{"queues", found})
}

// healthQueueOf describes a queue in a failed health check.
func healthQueueOf(ref *broker.QueueRef) api.HealthQueue {
	vhost, name, kind := ref.Identity()
	return api.HealthQueue{Name: name, ReadableName: fmt.Sprintf("queue '%s' in vhost '%s'", name, vhost), VHost: vhost,
		Type: "rabbit_" + kind + "_queue"}
}

// serviceHealth fails in maintenance mode.
func (c *request) serviceHealth() error {
	if c.srv.opt.Node.draining() {
		return c.respondUnhealthy("this rabbit node is in maintenance mode")
	}
	return c.respondHealthy()
}

// readinessHealth fails while a load balancer should send no clients to this node.
func (c *request) readinessHealth() error {
	if notReady := c.srv.opt.Node.NotReady; notReady != nil {
		if reason := notReady(); reason != "" {
			return c.respondUnhealthy(reason)
		}
	}
	return c.serviceHealth()
}

// alarm is an active alarm, under both of the names that RabbitMQ uses for it.
type alarm struct{ atom, resource string }

// alarms returns this node's active alarms: those that block publishers, and the file descriptor
// alarm, which refuses new clients.
func (s *Server) alarms() (all []alarm) {
	if s.opt.Node.resources().LowFileDescriptors {
		all = append(all, alarm{"file_descriptor_limit", "file descriptors"})
	}
	own := s.opt.Broker.Alarms.Local()
	for _, a := range s.opt.Broker.Alarms.Raised() {
		if !own[a] { // the node that raised the alarm reports it
			continue
		}
		resource := string(a)
		if a == broker.DiskAlarm {
			resource = "disk space"
		}
		all = append(all, alarm{string(a), resource})
	}
	return all
}

// nodeHealth is RabbitMQ's legacy health check. Up to RabbitMQ 3 its status is 200 even if the
// check fails.
func (c *request) nodeHealth() error {
	if err := c.checkNode(); err != nil {
		return err
	}
	var atoms []string
	for _, a := range c.srv.alarms() {
		atoms = append(atoms, a.atom)
	}
	if atoms != nil {
		reason := "resource alarm(s) in effect:[" + strings.Join(atoms, ",") + "]"
		if c.srv.isRabbitMQ4() {
			return c.respondUnhealthy(reason)
		}
		return c.respond(object{{"status", "failed"}, {"reason", reason}})
	}
	return c.respondHealthy()
}

func (c *request) alarmHealth() error {
	alarms := []object{}
	for _, a := range c.srv.alarms() {
		alarms = append(alarms, object{{"node", c.srv.nodeName()}, {"resource", a.resource}})
	}
	for _, t := range c.peerResponses {
		remote, _ := member(t.body, "alarms").(list)
		for _, a := range remote {
			if o, ok := a.(object); ok {
				alarms = append(alarms, o)
			}
		}
	}
	if len(alarms) == 0 {
		return c.respondHealthy()
	}
	return c.respondUnhealthy("There are alarms in effect in the cluster", field{"alarms", alarms})
}

// singleNodeHealth passes the checks that only a cluster can fail.
func (c *request) singleNodeHealth() error {
	return c.respond(object{{"status", "ok"}, {"reason", "single node cluster"}})
}

// connectionHealth fails if the node would refuse another connection.
func (c *request) connectionHealth() error {
	limit, open := c.broker().Limits.ConnectionLimit(), len(c.srv.opt.Clients.Connections())
	switch {
	case c.srv.opt.Node.resources().LowFileDescriptors:
		return c.respondUnhealthy("new connections are refused because too few file descriptors are available",
			field{"limit", fdLimit()}, field{"connections", open})
	case limit == 0:
		return c.respond(object{{"status", "ok"}, {"limit", "infinity"}, {"connections", open}})
	case open < limit:
		return c.respond(object{{"status", "ok"}, {"limit", limit}, {"connections", open}})
	}
	return c.respondUnhealthy("node connection limit is reached", field{"limit", limit}, field{"connections", open})
}

func (c *request) portHealth() error {
	port, err := strconv.Atoi(c.vars["port"])
	if err != nil {
		return badRequest("Invalid port")
	}
	ports := list{}
	for _, l := range c.srv.opt.Node.listeners() {
		_, have := l.ipPort()
		if have == port {
			return c.respond(object{{"status", "ok"}, {"port", port}})
		}
		ports = append(ports, have)
	}
	return c.respondUnhealthy("No active listener", field{"missing", port}, field{"ports", ports})
}

// protocolHealth checks that a protocol has a listener. Like RabbitMQ 4, it accepts a
// comma-separated list, and then checks every protocol in it.
func (c *request) protocolHealth() error {
	have := []string{}
	for _, l := range c.srv.opt.Node.listeners() {
		if !slices.Contains(have, l.Protocol) {
			have = append(have, l.Protocol)
		}
	}
	requested, absent := []string{}, []string{}
	for _, name := range strings.Split(c.vars["protocol"], ",") {
		name = protocolName(strings.TrimSpace(name))
		requested = append(requested, name)
		if !slices.Contains(have, name) {
			absent = append(absent, name)
		}
	}
	switch {
	case len(absent) == 0:
		return c.respond(object{{"status", "ok"}, {"protocol", requested[0]}, {"protocols", have}})
	case c.srv.isRabbitMQ4() || len(requested) > 1:
		return c.respondUnhealthy("No active listener", field{"missing", absent}, field{"protocols", have})
	}
	return c.respondUnhealthy("No active listener", field{"missing", requested[0]}, field{"protocols", have})
}

// protocolName maps common aliases of a protocol to RabbitMQ's name for it.
func protocolName(name string) string {
	switch strings.ToLower(name) {
	case "amqp091", "amqp0.9.1", "amqp0-9-1", "amqp", "amqp10", "amqp1.0", "amqp1-0", "amqp1_0":
		return "amqp"
	case "amqps", "amqp/ssl", "amqps091":
		return "amqp/ssl"
	}
	return listenername.Resolve(name)
}

func (c *request) certificateHealth() error {
	n, err := strconv.Atoi(c.vars["within"])
	if err != nil || n < 0 || n > 10_000 {
		return badRequest("Invalid expiration period.")
	}
	now := time.Now()
	until, ok := map[string]time.Time{
		"days": now.AddDate(0, 0, n), "weeks": now.AddDate(0, 0, 7*n), "months": now.AddDate(0, n, 0), "years": now.AddDate(n, 0, 0),
	}[c.vars["unit"]]
	if !ok {
		return badRequest("Time unit not recognised. Supported units: days, weeks, months, years.")
	}
	expired := []object{}
	for _, l := range c.srv.opt.Node.listeners() {
		if !l.NotAfter.IsZero() && l.NotAfter.Before(until) {
			ip, port := l.ipPort()
			expired = append(expired, object{{"node", c.srv.nodeName()}, {"protocol", l.Protocol}, {"interface", ip},
				{"port", port}, {"certfile_expires_on", l.NotAfter.UTC().Format(time.RFC3339)}})
		}
	}
	if len(expired) > 0 {
		return c.respondUnhealthy("Certificates expiring", field{"expired", expired})
	}
	return c.respondHealthy()
}

// aliveness publishes a message to a temporary queue and gets it back.
func (c *request) aliveness() error {
	s, err := c.openConnectionSession()
	if err != nil {
		return err
	}
	defer s.Close()
	var salt [8]byte
	if _, err := rand.Read(salt[:]); err != nil {
		return err
	}
	name := "aliveness-test." + hex.EncodeToString(salt[:])
	done := make(chan error, 1)
	s.DeclareQueue(&broker.QueueDeclare{Queue: name, Exclusive: true}, func(_ broker.QueueInfo, err error) {
		done <- err
	})
	if err := <-done; err != nil {
		return notAuthorised(err.Error())
	}
	routed, err := c.publishConfirmed(s,
		publishRequest{key: name, properties: []byte{0, 0}, payload: []byte("test_message")})
	if err != nil || !routed {
		return notAuthorised("aliveness test failed")
	}
	q, err := s.Queue(name, broker.Read)
	if err != nil {
		return notAuthorised(err.Error())
	}
	g := q.NewGetter()
	defer s.Release(g)
	all, last, err := c.fetch(g, getOptions{count: 1, truncate: -1})
	if err != nil || len(all) != 1 {
		return notAuthorised("aliveness test failed")
	}
	removeFetched(g, last, false)
	return c.respondHealthy()
}

// reset discards the sampled statistics.
func (c *request) reset() error {
	if err := c.checkNode(); err != nil {
		return err
	}
	c.srv.samples.reset()
	c.srv.lags.reset()
	return c.respondNoContent()
}

func (c *request) productVersion() error {
	return c.respond(c.srv.version())
}

// clusterSizeHealth fails while fewer nodes are running than Settings.TargetClusterSize. It is the
// startup probe of RabbitMQ's cluster operator and needs no login, so it asks no other node.
func (c *request) clusterSizeHealth() error {
	target, b := c.srv.opt.API.TargetClusterSize, c.broker()
	online := max(1, len(b.Nodes.List())-b.Nodes.Unreachable()) // a standalone node lists no nodes
	if online >= target {
		return c.respondHealthy()
	}
	// RabbitMQ's text
	return c.respondUnhealthy(fmt.Sprintf("target cluster size not reached: %d of %d nodes are online", online, target),
		field{"online", online}, field{"target", target})
}
