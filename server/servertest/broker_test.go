package servertest_test

import (
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/server/servertest"
)

const ordersQueue = `{"queues": [{"vhost": "/", "name": "orders", "durable": true, "auto_delete": false}]}`

func writeFile(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "definitions.json")
	testkit.Check(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func expectContains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

func TestParallelTestsShareABroker(t *testing.T) {
	b, err := servertest.OpenBroker()
	testkit.Check(t, err)
	t.Run("group", func(t *testing.T) {
		for n := range 8 {
			t.Run(fmt.Sprint(n), func(t *testing.T) {
				t.Parallel()
				v := b.NewVHost(t)
				v.LoadDefinitionsFile(writeFile(t, ordersQueue))
				ch := client.Open(t, v.URL())
				publish(t, ch, "orders", n+1)
				d := client.Next(t, ch.Deliveries("orders", false))
				testkit.Equal(t, "length", v.QueueLength("orders"), n+1)
				testkit.Check(t, d.Ack(false))
				testkit.Equal(t, "length after an ack", v.QueueLength("orders"), n)
			})
		}
	})
	left := apitest.Guest(b.Server().HTTPAddr()).Call(t, "GET", "vhosts?columns=name", "")
	testkit.Equal(t, "virtual hosts", strings.TrimSpace(left), `[{"name":"/"}]`)
	testkit.Check(t, b.Close())
	testkit.Check(t, b.Close())
}

func TestEndpointsSelectTheVHost(t *testing.T) {
	const free = servertest.FreePort
	b := servertest.NewBroker(t, servertest.Options{Metrics: free, Stream: free, Kafka: free, MQTT: free, STOMP: free,
		WebMQTT: free, WebSTOMP: free})
	v, s := b.NewVHost(t), b.Server()
	e := v.Endpoints()
	testkit.Equal(t, "endpoints", e, servertest.Endpoints{AMQP: s.URL() + v.Name(),
		Stream: strings.TrimSuffix(s.StreamURL(), "%2f") + v.Name(),
		MQTT:   "mqtt://" + v.Name() + "%3Aguest:guest@" + s.MQTTAddr(),
		Kafka:  s.KafkaAddr(), STOMP: s.STOMPAddr(), WebMQTT: s.WebMQTTURL(), WebSTOMP: s.WebSTOMPURL(),
		User: v.Name() + ":guest", Password: "guest",
		HTTP: "http://guest:guest@" + s.HTTPAddr(), Metrics: "http://" + s.MetricsAddr() + "/metrics"})

	v.LoadDefinitions(ordersQueue)
	client.Open(t, e.AMQP).Bind("orders", "order", "amq.topic")
	mqtt, err := url.Parse(e.MQTT)
	testkit.Check(t, err)
	mqtttest.Dial(t, mqtt.Host, mqtttest.V5).
		Connect(mqtttest.Packet{CleanStart: true, UserName: mqtt.User.Username(), Password: e.Password}).
		Publish(mqtttest.Packet{Topic: "order", QoS: 1})
	stomptest.Dial(t, e.STOMP).Connect("host:"+v.Name()).Do("SEND", "", "destination:/topic/order")
	testkit.Equal(t, "length", v.QueueLength("orders"), 2)

	e = servertest.NewBroker(t).VHost(t, "/").Endpoints()
	testkit.Equal(t, "disabled protocols", e, servertest.Endpoints{AMQP: e.AMQP, HTTP: e.HTTP, User: "/:guest", Password: "guest"})
	client.Open(t, e.AMQP)
}

func TestDefinitionsInOptions(t *testing.T) {
	o := servertest.Options{
		DefinitionsFile: writeFile(t, `{"vhosts": [{"name": "shop"}],
			"users": [{"name": "alice", "password": "secret", "tags": []}],
			"permissions": [{"user": "alice", "vhost": "shop", "configure": ".*", "write": ".*", "read": ".*"}]}`),
		Definitions: `{"policies": [{"vhost": "shop", "name": "short", "pattern": "", "definition": {"max-length": 2}}]}`,
	}
	b := servertest.NewBroker(t, o)
	for _, address := range []string{b.Server().Addr(), servertest.Start(t, o).Addr()} {
		ch := client.Open(t, "amqp://alice:secret@"+address+"/shop")
		ch.Declare("q", true, nil)
		publish(t, ch, "q", 3)
		testkit.Equal(t, "ready messages", ch.Passive("q").Messages, 2)
	}
	testkit.Equal(t, "length", b.VHost(t, "shop").QueueLength("q"), 2)
}

func TestConsumerTimeoutOption(t *testing.T) {
	clock := servertest.NewClock(startTime)
	clock.SetConsumerWait(0)
	v := servertest.NewBroker(t, servertest.Options{Clock: clock, ConsumerTimeout: time.Minute}).NewVHost(t)
	v.LoadDefinitions(ordersQueue)
	ch := client.Open(t, v.URL())
	publish(t, ch, "orders", 1)
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	client.Next(t, ch.Deliveries("orders", false))
	clock.Advance(2 * time.Minute)
	expectContains(t, (<-closed).Reason, "60000 ms")
}

func TestFaults(t *testing.T) {
	clock := servertest.NewClock(startTime)
	v := servertest.NewBroker(t, servertest.Options{Clock: clock}).NewVHost(t)
	v.LoadDefinitions(ordersQueue)
	ch := client.Open(t, v.URL())
	testkit.Check(t, ch.Confirm(false))
	send := func() *amqp.DeferredConfirmation {
		confirm, err := ch.PublishWithDeferredConfirm("", "orders", false, false, amqp.Publishing{})
		testkit.Check(t, err)
		return confirm
	}
	v.SetFault("flaky", servertest.Fault{On: "publish", Do: "nack", Match: "^orders$", Skip: 1, Times: 2})
	testkit.Equal(t, "confirms", fmt.Sprint(send().Wait(), send().Wait(), send().Wait(), send().Wait()), "true false false true")
	testkit.Equal(t, "hits", v.FaultHits("flaky"), 2)

	v.SetFault("flaky", servertest.Fault{On: "publish", Do: "delay-confirm", Duration: time.Hour})
	confirm := send()
	clock.Advance(time.Hour - time.Second)
	ch.Passive("orders")
	testkit.Equal(t, "confirmed early", confirm.Acked(), false)
	clock.Advance(time.Second)
	testkit.Equal(t, "confirmed after an hour", confirm.Wait(), true)
	v.ClearFault("flaky")
	testkit.Equal(t, "confirmed without the rule", send().Wait(), true)
}

func TestRestartKeepsPortsAndData(t *testing.T) {
	b := servertest.NewBroker(t, servertest.Options{Dir: t.TempDir()})
	v := b.NewVHost(t)
	v.LoadDefinitions(ordersQueue)
	address := v.URL()
	publish(t, client.Open(t, address), "orders", 3)
	b.Restart(t)
	testkit.Equal(t, "messages", client.Open(t, address).Passive("orders").Messages, 3)
	b.Stop(t)
	if _, err := client.Dial(address); err == nil {
		t.Error("the stopped broker has accepted a connection")
	}
}

func TestClusterSurvivesAStoppedNode(t *testing.T) {
	testkit.RunVirtual(t, func(t *testing.T) {
		o := servertest.Options{Definitions: ordersQueue}
		o.Trial.Network = testkit.ServerNetwork()
		nodes := servertest.NewCluster(t, o)
		v := nodes[0].NewVHost(t)
		ch := client.Open(t, v.URL())
		ch.Declare("q", true, amqp.Table{"x-queue-type": "quorum"})
		for i, node := range nodes {
			publish(t, client.Open(t, v.On(node).URL()), "q", 1)
			node.Stop(t)
			testkit.Equal(t, "length without a node", v.QueueLength("q"), 2*i+1)
			publish(t, client.Open(t, v.On(nodes[(i+1)%3]).URL()), "q", 1)
			node.Restart(t)
		}
		for _, node := range nodes {
			node.Stop(t)
		}
		for _, node := range nodes {
			node.Restart(t)
		}
		testkit.Equal(t, "length after a full stop", v.QueueLength("q"), 6)
		testkit.Equal(t, "length of the defined queue", nodes[2].VHost(t, "/").QueueLength("orders"), 0)
		nodes[0].Stop(t) // another node deletes the virtual host
	})
}

// recorder is a test whose failure does not fail the real one.
type recorder struct {
	testing.TB
	output   strings.Builder
	failed   bool
	cleanups []func()
}

func (r *recorder) Cleanup(f func())                  { r.cleanups = append(r.cleanups, f) }
func (r *recorder) Failed() bool                      { return r.failed }
func (r *recorder) Logf(format string, args ...any)   { fmt.Fprintf(&r.output, format+"\n", args...) }
func (r *recorder) Errorf(format string, args ...any) { r.failed = true; r.Logf(format, args...) }
func (r *recorder) Fatalf(format string, args ...any) { r.Errorf(format, args...); runtime.Goexit() }
func (r *recorder) Fatal(args ...any)                 { r.Fatalf("%s", fmt.Sprint(args...)) }

// record runs a test and its cleanup functions, and returns its output.
func record(t *testing.T, test func(testing.TB)) string {
	r, done := &recorder{TB: t}, make(chan struct{})
	go func() {
		defer close(done)
		test(r)
	}()
	<-done
	for i := len(r.cleanups) - 1; i >= 0; i-- {
		r.cleanups[i]()
	}
	return r.output.String()
}

func TestLogAppearsOnlyAfterAFailure(t *testing.T) {
	shared := servertest.NewBroker(t)
	for name, start := range map[string]func(testing.TB) string{
		"Start":     func(t testing.TB) string { return servertest.Start(t).URL() },
		"NewBroker": func(t testing.TB) string { return servertest.NewBroker(t).NewVHost(t).URL() },
		"shared":    func(t testing.TB) string { return shared.NewVHost(t).URL() },
	} {
		connect := func(t testing.TB) { client.Open(t, start(t)) }
		testkit.Equal(t, name+": output of a test that passes", record(t, connect), "")
		output := record(t, func(t testing.TB) {
			connect(t)
			t.Errorf("failed")
		})
		testkit.Equal(t, name+": logins in "+output, strings.Count(output, "granted access"), 1)
	}
	expectContains(t, record(t, func(t testing.TB) {
		v := shared.NewVHost(t)
		for range 100 {
			client.Open(t, v.URL()).Close()
		}
		t.Errorf("failed")
	}), "earlier lines are omitted")
}

func TestMistakesFailTheTest(t *testing.T) {
	b := servertest.NewBroker(t)
	taken := b.Server().HTTPAddr()
	_, inUse := net.Listen("tcp", taken) // its wording depends on the operating system
	if inUse == nil {
		t.Fatal("the broker does not hold its HTTP port")
	}
	for want, test := range map[string]func(testing.TB){
		`queue "missing"`:           func(t testing.TB) { b.NewVHost(t).QueueLength("missing") },
		"missing: use virtual host": func(t testing.TB) { b.VHost(t, "missing") },
		`no fault rule "missing"`:   func(t testing.TB) { b.NewVHost(t).FaultHits("missing") },
		`"do" must be nack`:         func(t testing.TB) { b.NewVHost(t).SetFault("f", servertest.Fault{On: "publish", Do: "explode"}) },
		"skipped":                   func(t testing.TB) { b.NewVHost(t).LoadDefinitions(`{"queus": [{}]}`) },
		"one copy cannot hold": func(t testing.TB) {
			b.NewVHost(t).LoadDefinitions(`{"queues": [{"name": "q", "vhost": "a"}, {"name": "q", "vhost": "b"}]}`)
		},
		"load definitions: ":         func(t testing.TB) { b.NewVHost(t).LoadDefinitions("{") },
		"definitions from none.json": func(t testing.TB) { servertest.NewBroker(t, servertest.Options{DefinitionsFile: "none.json"}) },
		"set Options.Dir":            func(t testing.TB) { b.Restart(t) },
		"belongs to another cluster": func(t testing.TB) { b.NewVHost(t).On(servertest.NewBroker(t)) },
		"Clock is not supported": func(t testing.TB) {
			servertest.NewCluster(t, servertest.Options{Clock: servertest.NewClock(startTime)})
		},
		"NodeName is not supported": func(t testing.TB) { servertest.NewCluster(t, servertest.Options{NodeName: "n"}) },
		inUse.Error():               func(t testing.TB) { servertest.NewBroker(t, servertest.Options{HTTP: taken}) },
	} {
		expectContains(t, record(t, test), want)
	}
}

func TestExportOfARealBroker(t *testing.T) {
	const export = `{"rabbit_version": "4.2.5", "global_parameters": [{"name": "cluster_name", "value": "shop"}],
		"users": [{"name": "guest", "password": "secret", "tags": []}, {"name": "app", "password": "app", "tags": []}],
		"vhosts": [{"name": "/"}, {"name": "shop", "metadata": {"default_queue_type": "quorum",
			"protected_from_deletion": true}}],
		"permissions": [{"user": "app", "vhost": "shop", "configure": ".*", "write": ".*", "read": ".*"},
			{"user": "guest", "vhost": "/", "configure": "", "write": "", "read": ""}],
		"queues": [{"name": "orders", "vhost": "shop", "durable": true, "auto_delete": false}]}`
	b := servertest.NewBroker(t, servertest.Options{Definitions: export})
	client.Open(t, b.Server().URL()).Declare("q", true, nil)
	client.Open(t, b.Server().URL()+"shop").Declare("q", true, nil)

	v := b.NewVHost(t)
	v.LoadDefinitions(export)
	app := client.Open(t, strings.Replace(v.URL(), "guest:guest", "app:app", 1))
	testkit.Equal(t, "length", v.QueueLength("orders"), 0)
	app.Declare("orders", true, map[string]any{"x-queue-type": "quorum"}) // fails if it is a classic queue

	b = servertest.NewBroker(t, servertest.Options{Definitions: `{"metadata": {"description": "one virtual host"},
		"policies": [{"vhost": "shop", "name": "p", "pattern": "", "definition": {"max-length": 2}}],
		"queues": [{"name": "orders", "durable": true, "auto_delete": false}]}`})
	publish(t, client.Open(t, b.Server().URL()), "orders", 3)
	testkit.Equal(t, "length", b.VHost(t, "/").QueueLength("orders"), 2)

	v = b.NewVHost(t)
	v.LoadDefinitions(export[:strings.Index(export, `"queues"`)] + `"queues": []}`)
	client.Open(t, strings.Replace(v.URL(), "guest:guest", "app:app", 1)).Declare("q", true, nil)
}
