package management

import (
	"net/url"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// fixture recreates the connections, channels and consumers that existed when the calls were
// recorded.
type fixture struct {
	b     *node
	conns map[string]*amqp.Connection // by the recorded client port
	names []string                    // old and new string pairs for the node's replacers
}

// newFixture must be called before the first recorded call is replayed.
func (b *node) newFixture(t *testing.T) *fixture {
	f := &fixture{b: b, conns: map[string]*amqp.Connection{}}
	port := b.Addr()[strings.LastIndexByte(b.Addr(), ':')+1:]
	f.names = []string{"port-listener/5672", "port-listener/" + port}
	exclusive, err := f.channel(t, "60901", "guest", "/").QueueDeclare("", false, true, true, false, nil)
	if err != nil {
		t.Fatal(err)
	}
	f.names = append(f.names, "amq.gen-y3dl_1L3vgu5g221XZPxHw", exclusive.Name)
	b.texts = strings.NewReplacer(f.names...)
	b.names = strings.NewReplacer(f.names...)
	return f
}

// startClients opens the connections that the recorded calls expect. Call it after the setup calls.
func (f *fixture) startClients(t *testing.T) {
	publisher := f.channel(t, "60812", "guest", "/")
	if err := publisher.Confirm(false); err != nil {
		t.Fatal(err)
	}
	f.consume(t, f.channel(t, "60814", "guest", "/"), "orders.eu", "worker-eu-1", amqp.Table{"x-priority": int32(5)})
	for range 8 {
		ch := f.channel(t, "60818", "guest", "/")
		f.consume(t, ch, "audit.all", "", nil)
	}
	f.channel(t, "60840", "app", "shop")
	f.publish(t, publisher)
	f.b.names = strings.NewReplacer(f.names...)
}

// publish publishes messages for the consumers, and some that are not consumed.
func (f *fixture) publish(t *testing.T, ch *client.Channel) {
	t.Helper()
	for _, to := range [][2]string{{"orders", "order.eu.created"}, {"orders", "order.us.created"}, {"orders", "nothing"},
		{"", "backlog"}, {"", "backlog"}, {"", "backlog"}, {"", "prio.jobs"}} {
		d, err := ch.PublishWithDeferredConfirmWithContext(t.Context(), to[0], to[1], false, false, amqp.Publishing{
			Body: []byte("a body of more than ten bytes."), ContentType: "text/plain", AppId: "live", MessageId: "m-1", Priority: 3,
			Timestamp: time.Unix(1_700_000_000, 0), DeliveryMode: amqp.Persistent, Headers: amqp.Table{"format": "pdf"}})
		if err != nil {
			t.Fatal(err)
		}
		d.Wait()
	}
}

// channel opens a channel on the connection that had this client port in the recording. It opens
// the connection on first use.
func (f *fixture) channel(t *testing.T, port, user, vhost string) *client.Channel {
	t.Helper()
	c := f.conns[port]
	if c == nil {
		var err error
		c, err = amqp.DialConfig("amqp://"+user+":"+user+"@"+f.b.Addr(), amqp.Config{Vhost: vhost, Heartbeat: 10 * time.Second,
			Properties: amqp.Table{"connection_name": "live-" + port, "product": "test", "version": "1", "platform": "golang"}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		f.conns[port] = c
		name := c.LocalAddr().String() + " -> " + c.RemoteAddr().String()
		recorded := "127.0.0.1:" + port + " -> 127.0.0.1:5672"
		f.names = append(f.names, url.PathEscape(recorded), url.PathEscape(name),
			strings.ReplaceAll(url.PathEscape(recorded), ":", "%3A"), url.PathEscape(name))
	}
	return client.OpenOn(t, c)
}

// consume starts a consumer that acknowledges every delivery.
func (f *fixture) consume(t *testing.T, ch *client.Channel, queue, tag string, args amqp.Table) {
	t.Helper()
	ch.Prefetch(20)
	ds := ch.Subscribe(queue, tag, false, args)
	go func() { // exits when the channel closes
		for d := range ds {
			_ = d.Ack(false) // fails only if the channel has closed
		}
	}()
}
