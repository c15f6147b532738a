package servertest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/freeport"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/server"
)

// timeout limits each wait for a broker. Only a test that fails waits this long.
const timeout = time.Minute

// Broker is a standalone broker or one node of a cluster. It is in testing mode and serves the HTTP API. Tests use it
// through a [VHost]. Parallel tests can share a Broker, unless they stop it or advance its clock.
type Broker struct {
	options Options
	config  server.Options
	owner   testing.TB // the test whose end closes the broker, or nil
	nodes   []*Broker  // of its cluster, or only this one
	ports   []io.Closer
	log     recentLog

	server  atomic.Pointer[server.Server] // of the last start
	running atomic.Bool
}

// NewBroker starts a broker, and closes it when the test ends. If the test has failed, it logs the broker's last log
// lines. NewBroker fails the test if the broker cannot start. Only the first Options value is used.
func NewBroker(t testing.TB, o ...Options) *Broker {
	t.Helper()
	b, err := OpenBroker(o...)
	check(t, "start broker", err)
	b.closeWith(t)
	return b
}

// OpenBroker is like [NewBroker] for a broker that outlives a test, as in TestMain. The caller must call
// [Broker.Close].
func OpenBroker(o ...Options) (*Broker, error) {
	b, err := prepare(first(o))
	if err == nil {
		err = b.start(context.Background())
	}
	if err == nil {
		err = b.loadDefinitions()
	}
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

// prepare returns a broker that has not started, and whose listeners keep their ports across restarts. The caller must
// close it even after an error.
func prepare(o Options) (*Broker, error) {
	b := new(Broker)
	o.Testing, o.HTTP = true, cmp.Or(o.HTTP, FreePort)
	amqp := FreePort
	for _, address := range []*string{&amqp, &o.HTTP, &o.Metrics, &o.Stream, &o.Kafka, &o.MQTT, &o.STOMP, &o.WebMQTT,
		&o.WebSTOMP} {
		if err := b.reservePort(address); err != nil {
			return b, err
		}
	}
	b.configure(o)
	b.config.AMQP = amqp
	return b, nil
}

// reservePort replaces port 0 in an address.
func (b *Broker) reservePort(address *string) error {
	host, port, err := net.SplitHostPort(*address)
	if err != nil || port != "0" {
		return nil // server.Start reports an invalid address
	}
	port, reservation, err := freeport.Reserve(host)
	if err != nil {
		return err
	}
	*address, b.ports = net.JoinHostPort(host, port), append(b.ports, reservation)
	return nil
}

func (b *Broker) configure(o Options) {
	b.options, b.config, b.nodes = o, o.serverOptions(), []*Broker{b}
	b.config.Logger = slog.New(slog.NewTextHandler(&b.log, nil))
}

func (b *Broker) start(ctx context.Context) error {
	s, err := server.Start(ctx, b.config)
	if err != nil {
		return err
	}
	if b.options.Clock != nil {
		b.options.Clock.register(s)
	}
	b.server.Store(s)
	b.running.Store(true)
	return nil
}

func (b *Broker) stop() error {
	if !b.running.Swap(false) {
		return nil
	}
	err := b.Server().Shutdown(context.Background())
	if b.options.Clock != nil {
		b.options.Clock.unregister(b.Server())
	}
	return err
}

// loadDefinitions imports the definitions of the options.
func (b *Broker) loadDefinitions() error {
	if file := b.options.DefinitionsFile; file != "" {
		definitions, err := os.ReadFile(file)
		if err == nil {
			err = b.importDefinitions("definitions", definitions)
		}
		if err != nil {
			return fmt.Errorf("load definitions from %s: %w", file, err)
		}
	}
	if definitions := b.options.Definitions; definitions != "" {
		if err := b.importDefinitions("definitions", []byte(definitions)); err != nil {
			return fmt.Errorf("load definitions: %w", err)
		}
	}
	return nil
}

// importDefinitions fails if an entry is skipped. The broker's log has the other warnings.
func (b *Broker) importDefinitions(path string, definitions []byte) error {
	_, err := b.call(http.MethodPost, path+"?for_test=true", definitions)
	return err
}

// closeWith closes the broker at the end of a test.
func (b *Broker) closeWith(t testing.TB) {
	b.owner = t
	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Errorf("shut down broker: %v", err)
		}
		b.showLog(t, 0)
	})
}

// showLog logs the broker's lines from number from on, if the test has failed.
func (b *Broker) showLog(t testing.TB, from int) {
	if t.Failed() {
		t.Logf("log of %s:\n%s", cmp.Or(b.config.NodeName, "the broker"), b.log.since(from))
	}
}

// Close stops a broker from [OpenBroker], and returns when its goroutines have exited.
func (b *Broker) Close() error {
	errs := []error{b.stop()}
	for _, reservation := range b.ports {
		errs = append(errs, reservation.Close())
	}
	b.ports = nil
	return errors.Join(errs...)
}

// Stop shuts the broker down gracefully. Its clients get 320 CONNECTION_FORCED, and its ports refuse connections.
func (b *Broker) Stop(t testing.TB) {
	t.Helper()
	check(t, "stop broker", b.stop())
}

// Restart starts the broker again, with the same data and the same ports. It first stops a broker that is running. A
// standalone broker needs Options.Dir.
func (b *Broker) Restart(t testing.TB) {
	t.Helper()
	if b.config.DataDir == "" {
		t.Fatal("restart broker: an in-memory broker would lose its virtual hosts and queues; " +
			"set Options.Dir to t.TempDir()")
	}
	b.Stop(t)
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	check(t, "restart broker", b.start(ctx))
}

// Server returns the node, for [server.Server.SetAlarm] and [server.Server.Drain]. Restart replaces it.
func (b *Broker) Server() *server.Server { return b.server.Load() }

// call sends a request to the HTTP API of this node or, while it is stopped, of another node of its cluster.
func (b *Broker) call(method, path string, body any) ([]byte, error) {
	for _, node := range append([]*Broker{b}, b.nodes...) {
		if node.running.Load() {
			network := hostnet.Of(hostnet.With(context.Background(), b.config.Trial.Network))
			transport := &http.Transport{DialContext: network.DialContext, DisableKeepAlives: true,
				DisableCompression: true}
			client := api.NewClient("http://"+node.Server().HTTPAddr(), guest, transport, timeout)
			return client.Call(context.Background(), method, path, body)
		}
	}
	return nil, errors.New("the broker is stopped")
}

var guest = url.UserPassword("guest", "guest")

// check fails the test if an action has failed.
func check(t testing.TB, action string, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%s: %v", action, err)
	}
}
