package links

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

const linkPlugins = "rabbitmq_shovel,rabbitmq_federation"

// object is a JSON object.
type object = map[string]any

// broker is a running Leveret or RabbitMQ.
type broker struct {
	name       string // the cluster name
	amqp, http string // host:port
	rabbit     *harness.RabbitMQ
	// changing serializes changes through the API. When an upstream is set, RabbitMQ visits the links of all virtual
	// hosts, and fails if one of them stops meanwhile.
	changing sync.Mutex
}

func writeConfig(t *testing.T, text string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "broker.conf")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func startRabbitMQ(t *testing.T, plugins string) *broker {
	t.Helper()
	port := testkit.ReservePort(t)
	config := writeConfig(t, "cluster_name = rabbit\nmanagement.tcp.ip = 127.0.0.1\nmanagement.tcp.port = "+port+"\n")
	r := harness.StartRabbitMQ(t, harness.RabbitOptions{ConfigFile: config, Plugins: plugins, Version4: true})
	return &broker{name: "rabbit", amqp: r.Address, http: "127.0.0.1:" + port, rabbit: r}
}

func startLeveret(t *testing.T, cluster, plugins string) *broker {
	t.Helper()
	address := "127.0.0.1:" + testkit.ReservePort(t)
	config := writeConfig(t, "cluster_name = "+cluster+"\nenabled_plugins = "+plugins+"\n")
	b := harness.StartWith(t, harness.Options{Arguments: []string{"--config", config, "--http", address}})
	return &broker{name: cluster, amqp: b.Address(), http: address}
}

// request calls the HTTP API, and decodes the response into result unless that is nil.
func (b *broker) request(t *testing.T, method, path string, body, result any) {
	t.Helper()
	if method != http.MethodGet {
		b.changing.Lock()
		defer b.changing.Unlock()
	}
	var content []byte
	if body != nil {
		var err error
		content, err = json.Marshal(body)
		testkit.Check(t, err)
	}
	text, err := apitest.Guest(b.http).With("Content-Type", "application/json").Try(method, path, string(content))
	if err != nil {
		t.Fatalf("%s: %v", b.name, err)
	}
	if result != nil {
		testkit.Check(t, json.Unmarshal([]byte(text), result))
	}
}

// await polls get until it returns want.
func await[T comparable](t *testing.T, what string, want T, get func() T) {
	t.Helper()
	for deadline := time.Now().Add(client.Timeout); ; time.Sleep(50 * time.Millisecond) {
		got := get()
		if got == want {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s:\n%v\nwant:\n%v", what, got, want)
		}
	}
}

// vhost is a virtual host that belongs to one test.
type vhost struct {
	t      *testing.T
	broker *broker
	name   string
	ch     *client.Channel
}

var vhostCount atomic.Int32

func (b *broker) newVHost(t *testing.T) *vhost {
	t.Helper()
	return b.addVHost(t, fmt.Sprintf("v%04d", vhostCount.Add(1)))
}

func (b *broker) addVHost(t *testing.T, name string) *vhost {
	t.Helper()
	v := &vhost{t: t, broker: b, name: name}
	b.request(t, http.MethodPut, "vhosts/"+name, object{}, nil)
	v.permit("guest")
	v.ch = client.Open(t, v.uri())
	return v
}

func (v *vhost) permit(user string) {
	v.t.Helper()
	v.put("permissions", user, object{"configure": ".*", "write": ".*", "read": ".*"})
}

// addUser creates a user with all permissions in the virtual host, and returns the user's URI.
func (v *vhost) addUser(name, tags string) string {
	v.t.Helper()
	v.broker.request(v.t, http.MethodPut, "users/"+name, object{"password": "secret", "tags": tags}, nil)
	v.permit(name)
	return v.uriAs(name + ":secret")
}

func (v *vhost) uri() string { return v.uriAs("guest:guest") }

func (v *vhost) uriAs(login string) string {
	return "amqp://" + login + "@" + v.broker.amqp + "/" + v.name
}

func (v *vhost) put(kind, name string, body object) {
	v.t.Helper()
	v.broker.request(v.t, http.MethodPut, kind+"/"+v.name+"/"+url.PathEscape(name), body, nil)
}

func (v *vhost) delete(kind, name string) {
	v.t.Helper()
	v.broker.request(v.t, http.MethodDelete, kind+"/"+v.name+"/"+url.PathEscape(name), nil, nil)
}

func (v *vhost) list(kind string) (all []object) {
	v.t.Helper()
	v.broker.request(v.t, http.MethodGet, kind+"/"+v.name, nil, &all)
	return all
}

// awaitField waits until the virtual host has one link of a kind, whose status has a field with the given value. It
// returns that status.
func (v *vhost) awaitField(kind, field, want string) (status object) {
	v.t.Helper()
	await(v.t, v.broker.name+": "+kind+": "+field, want, func() string {
		all := v.list(kind)
		if len(all) != 1 || all[0][field] != want {
			return fmt.Sprint(all)
		}
		status = all[0]
		return want
	})
	return status
}

// awaitReady waits until a queue has n ready messages.
func (v *vhost) awaitReady(queue string, n int) {
	v.t.Helper()
	await(v.t, v.broker.name+": ready messages in "+queue, n, func() int {
		if ready, exists := v.ch.Ready(queue); exists {
			return ready
		}
		return -1
	})
}

// topology describes the exchanges, queues and bindings of the virtual host, apart from the predeclared ones.
func (v *vhost) topology() string {
	v.t.Helper()
	var lines []string
	add := func(kind string, fields ...string) {
		for _, o := range v.list(kind) {
			if first := o[fields[0]].(string); first == "" || strings.HasPrefix(first, "amq.") {
				continue
			}
			line := kind
			for _, f := range fields {
				line += fmt.Sprintf(" %s=%v", f, o[f])
			}
			lines = append(lines, line)
		}
	}
	add("exchanges", "name", "type", "durable", "auto_delete", "internal", "arguments")
	add("queues", "name", "type", "durable", "auto_delete", "exclusive", "arguments")
	add("bindings", "source", "destination", "destination_type", "routing_key", "arguments")
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

var clusterAndVHost = regexp.MustCompile(`(rabbit|leveret)(.*?VHOST(\d))`)

// anonymize replaces the names and addresses of virtual hosts by their positions among the arguments, so that the
// results of different brokers can be compared. It replaces a cluster name only if the next virtual host on the line
// belongs to that cluster, so a wrong name remains a difference.
func anonymize(text string, vhosts ...*vhost) string {
	for i, v := range vhosts {
		text = strings.ReplaceAll(text, v.broker.amqp+"/"+v.name, fmt.Sprint("ADDRESS", i))
		text = strings.ReplaceAll(text, v.name, fmt.Sprint("VHOST", i))
	}
	return clusterAndVHost.ReplaceAllStringFunc(text, func(match string) string {
		if m := clusterAndVHost.FindStringSubmatch(match); m[1] == vhosts[m[3][0]-'0'].broker.name {
			return "CLUSTER" + m[2]
		}
		return match
	})
}

// compare runs observe between two virtual hosts of RabbitMQ, and expects the same result with Leveret on either side.
func compare(t *testing.T, b brokers, observe func(t *testing.T, from, to *vhost) string) {
	from, to := b.rabbit.newVHost(t), b.rabbit.newVHost(t)
	want := anonymize(observe(t, from, to), from, to)
	t.Logf("RabbitMQ on both sides:\n%s", want)
	each(t, b.mixed(), func(t *testing.T, from, to *vhost) {
		if got := anonymize(observe(t, from, to), from, to); got != want {
			t.Errorf("differs from RabbitMQ:\n%s", got)
		}
	})
}
