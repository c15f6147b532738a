package servertest

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/mgmt/api"
)

// VHost is one test's access to a virtual host, as the user guest. Its methods fail that test after an error, so only
// the test's goroutine may call them.
type VHost struct {
	t      testing.TB
	broker *Broker
	name   string
}

// NewVHost creates an empty virtual host with a unique name. When the test ends, it deletes the virtual host, which
// closes its connections. If the test has failed, it shows what the broker has logged meanwhile.
func (b *Broker) NewVHost(t testing.TB) *VHost {
	t.Helper()
	name := "test-" + strings.ToLower(rand.Text()[:12])
	v := b.newHandle(t, name)
	v.call("create virtual host", http.MethodPut, api.Path("vhosts", name), map[string]string{"description": t.Name()})
	t.Cleanup(func() {
		if !b.hasMajority() {
			return // the test has stopped the broker
		}
		_, err := b.call(http.MethodDelete, api.Path("vhosts", name), nil)
		if err != nil && !api.HasStatus(err, http.StatusNotFound) {
			t.Errorf("delete virtual host %s: %v", name, err)
		}
	})
	return v
}

// VHost returns an existing virtual host, such as "/" or one from Options.Definitions, and grants guest all
// permissions in it. The virtual host remains after the test.
func (b *Broker) VHost(t testing.TB, name string) *VHost {
	t.Helper()
	v := b.newHandle(t, name)
	v.call("use virtual host", http.MethodPut, api.Path("permissions", name, guest.Username()),
		map[string]string{"configure": ".*", "write": ".*", "read": ".*"})
	return v
}

func (b *Broker) newHandle(t testing.TB, name string) *VHost {
	for _, node := range b.nodes {
		if from := node.log.next(); node.owner != t { // the owner shows the whole log
			t.Cleanup(func() { node.showLog(t, from) })
		}
	}
	return &VHost{t, b, name}
}

// On returns the same virtual host with the URLs of another node of its cluster.
func (v *VHost) On(node *Broker) *VHost {
	v.t.Helper()
	if !slices.Contains(v.broker.nodes, node) {
		v.t.Fatalf("virtual host %s does not exist on that broker, which belongs to another cluster", v.name)
	}
	return &VHost{v.t, node, v.name}
}

// Name returns the name of the virtual host.
func (v *VHost) Name() string { return v.name }

// URL returns the AMQP 0-9-1 URL of the virtual host, with credentials.
func (v *VHost) URL() string { return v.Endpoints().AMQP }

// Endpoints tells the clients of each protocol how to reach a virtual host. A protocol that [Options] does not enable
// has an empty field.
type Endpoints struct {
	// AMQP, Stream and MQTT are URLs with credentials that select the virtual host. An AMQP 1.0 client connects to
	// AMQP with the hostname "vhost:" followed by [VHost.Name].
	AMQP, Stream, MQTT string
	// Kafka and STOMP are addresses in the form host:port, and WebMQTT and WebSTOMP are ws:// URLs. A STOMP client
	// logs in as guest, and sends [VHost.Name] in the header host.
	Kafka, STOMP, WebMQTT, WebSTOMP string
	// User and Password select the virtual host in a Kafka (SASL PLAIN) or MQTT login.
	User, Password string
	// HTTP is the URL of the management UI, with credentials. The HTTP API is below /api.
	HTTP string
	// Metrics is the URL of the Prometheus endpoint.
	Metrics string
}

// Endpoints returns the addresses of the virtual host. They stay valid across [Broker.Restart].
func (v *VHost) Endpoints() Endpoints {
	o, path := &v.broker.options, "/"+url.PathEscape(v.name)
	e := Endpoints{Kafka: o.Kafka, STOMP: o.STOMP, User: v.name + ":" + guest.Username()}
	e.Password, _ = guest.Password()
	join := func(prefix, address, path string) string {
		if address == "" {
			return ""
		}
		return prefix + address + path
	}
	login := "://" + guest.String() + "@"
	e.AMQP = join("amqp"+login, v.broker.config.AMQP, path)
	e.Stream = join("rabbitmq-stream"+login, o.Stream, path)
	e.MQTT = join("mqtt://"+url.UserPassword(e.User, e.Password).String()+"@", o.MQTT, "")
	e.WebMQTT, e.WebSTOMP = join("ws://", o.WebMQTT, "/ws"), join("ws://", o.WebSTOMP, "/ws")
	e.HTTP, e.Metrics = join("http"+login, o.HTTP, ""), join("http://", o.Metrics, "/metrics")
	return e
}

// LoadDefinitions imports queues, exchanges, bindings, policies and parameters, such as schedules, in the JSON format
// of a definitions file. They go into this virtual host, whichever one they name, and so do permissions. It fails
// the test if an entry is skipped.
func (v *VHost) LoadDefinitions(definitions string) {
	v.t.Helper()
	err := v.broker.importDefinitions(api.Path("definitions", v.name), []byte(definitions))
	check(v.t, v.name+": load definitions", err)
}

// LoadDefinitionsFile is like [VHost.LoadDefinitions] for the contents of a file.
func (v *VHost) LoadDefinitionsFile(path string) {
	v.t.Helper()
	definitions, err := os.ReadFile(path)
	check(v.t, "load definitions", err)
	v.LoadDefinitions(string(definitions))
}

// QueueLength returns the number of messages in a queue in any state, including unacknowledged and scheduled ones. It
// is the field messages_stored of the HTTP API.
// It fails the test if the queue does not exist.
//
// A standalone broker first processes everything that has reached its sockets. In a cluster, QueueLength waits for a
// queue that is failing over, but it may not yet count an acknowledgement that was just sent.
func (v *VHost) QueueLength(queue string) int {
	v.t.Helper()
	b, action := v.broker, fmt.Sprintf("read the length of queue %q in virtual host %s", queue, v.name)
	if len(b.nodes) == 1 && b.running.Load() {
		b.Server().Settle()
	}
	for deadline := time.Now().Add(timeout); ; time.Sleep(pollInterval) {
		var q struct {
			Messages *int `json:"messages_stored"`
		}
		response, err := b.call(http.MethodGet, api.Path("queues", v.name, queue), nil)
		if !api.HasStatus(err, http.StatusServiceUnavailable) {
			check(v.t, action, err)
			check(v.t, action, json.Unmarshal(response, &q))
		}
		if q.Messages != nil {
			return *q.Messages
		} else if !b.hasMajority() || time.Now().After(deadline) {
			check(v.t, action, errors.New("the queue is unavailable; restart the stopped nodes"))
		}
	}
}

// Fault is a rule that injects a failure into the AMQP connections of a virtual host.
type Fault struct {
	// On is the event, and Do the action:
	//
	//	publish  nack, return, close-channel, delay-confirm, drop-before-confirm, block
	//	deliver  cancel-consumer, drop-connection, freeze
	//	ack      redeliver
	//	connect  refuse
	On, Do string
	// Match is a regular expression for the routing key (publish), the queue (deliver, ack) or the user (connect).
	// Empty matches everything.
	Match string
	// Skip is the number of matching events that pass before the first fault.
	Skip int
	// Times is the number of faults. 0 means no limit.
	Times int
	// Duration is how long a delay, block or freeze lasts, rounded up to milliseconds. 0 means the action's default.
	Duration time.Duration
}

// SetFault creates or replaces the fault rule with a name, and resets its counters.
func (v *VHost) SetFault(name string, f Fault) {
	v.t.Helper()
	rule := struct {
		On     string `json:"on"`
		Do     string `json:"do"`
		Match  string `json:"match,omitzero"`
		Skip   int    `json:"skip,omitzero"`
		Times  int    `json:"times,omitzero"`
		Millis int64  `json:"ms,omitzero"`
	}{f.On, f.Do, f.Match, f.Skip, f.Times, f.Duration.Milliseconds()}
	if f.Duration%time.Millisecond > 0 {
		rule.Millis++
	}
	v.call("set fault "+name, http.MethodPut, v.faultPath(name), map[string]any{"value": rule})
}

// ClearFault deletes a fault rule, which also ends its running actions.
func (v *VHost) ClearFault(name string) {
	v.t.Helper()
	v.call("clear fault "+name, http.MethodDelete, v.faultPath(name), nil)
}

// FaultHits returns how many faults a rule has injected.
func (v *VHost) FaultHits(name string) int {
	v.t.Helper()
	var faults api.Faults
	response := v.call("list faults", http.MethodGet, api.Path("leveret", "faults", v.name), nil)
	check(v.t, "list faults", json.Unmarshal(response, &faults))
	i := slices.IndexFunc(faults.Rules, func(r api.FaultRule) bool { return r.Name == name })
	if i < 0 {
		v.t.Fatalf("virtual host %s has no fault rule %q", v.name, name)
	}
	return int(faults.Rules[i].Hits)
}

func (v *VHost) faultPath(name string) string { return api.Path("parameters", "fault", v.name, name) }

// call sends a request to the HTTP API, which must succeed.
func (v *VHost) call(action, method, path string, body any) []byte {
	v.t.Helper()
	response, err := v.broker.call(method, path, body)
	check(v.t, v.name+": "+action, err)
	return response
}
