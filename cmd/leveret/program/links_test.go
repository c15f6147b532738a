//go:build unix

package program

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server/servertest"
)

// staticShovels has a shovel from a server-named queue, whose destination is the node's own TLS listener, and one
// that cannot run.
const staticShovels = `[{rabbitmq_shovel, [{shovels, [
	{orders, [
		{source, [{uris, ["amqp://"]}, {queue, <<>>},
			{declarations, [{'exchange.declare', [{exchange, <<"in">>}, {type, <<"fanout">>}]},
				{'queue.declare', [{exclusive, true}]},
				{'queue.bind', [{exchange, <<"in">>}, {queue, <<>>}]}]}]},
		{destination, [{uris, ["amqps://guest:guest@localhost:PORT"]},
			{declarations, [{'exchange.declare', [{exchange, <<"out">>}]},
				{'queue.declare', [{queue, <<"moved">>}, {durable, true}, {arguments, [{<<"x-max-length">>, long, 9}]}]},
				{'queue.bind', [{exchange, <<"out">>}, {queue, <<"moved">>}, {routing_key, <<"new">>}]}]},
			{publish_fields, [{exchange, <<"out">>}, {routing_key, <<"new">>}]},
			{publish_properties, [{delivery_mode, 2}, {headers, [{<<"site">>, longstr, <<"a">>}]}]},
			{add_forward_headers, true}]},
		{ack_mode, on_confirm}]},
	{other, [{source, [{protocol, amqp10}]}, {destination, []}]}]}]}].`

func TestStaticShovelMovesMessages(t *testing.T) {
	ca, plain, port := servertest.NewAuthority(t, "ca"), testkit.ReservePort(t), testkit.ReservePort(t)
	cert, key := ca.Issue("node", x509.Certificate{})
	files := "PREFIX.cacertfile = " + ca.File + "\nPREFIX.certfile = " + cert + "\nPREFIX.keyfile = " + key + "\n"
	advanced := filepath.Join(t.TempDir(), "advanced.config")
	if err := os.WriteFile(advanced, []byte(strings.Replace(staticShovels, "PORT", port, 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	r := startNode(t, ephemeralPorts+"listeners.tcp.2 = 127.0.0.1:"+plain+"\nlisteners.ssl.1 = 127.0.0.1:"+port+
		"\nssl_options.verify = verify_peer\n"+
		strings.ReplaceAll(files, "PREFIX", "ssl_options")+strings.ReplaceAll(files, "PREFIX", "amqp_client.ssl_options"),
		"RABBITMQ_ADVANCED_CONFIG_FILE="+advanced, "RABBITMQ_ENABLED_PLUGINS=rabbitmq_shovel")
	r.await("[error] <0.1.0> " + advanced + ": static shovel 'other' does not run: source.uris is missing")
	r.await("link connected")
	conn, err := amqp.Dial("amqp://guest:guest@127.0.0.1:" + plain + "/")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ch, err := conn.Channel()
	if err == nil {
		_, err = ch.QueueDeclare("moved", true, false, false, false, amqp.Table{"x-max-length": 9})
	}
	if err != nil {
		t.Fatal(err)
	}
	deliveries, err := ch.Consume("moved", "", true, false, false, false, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, body := range []string{"first", "second"} {
		m := amqp.Publishing{Body: []byte(body), Headers: amqp.Table{"old": 1}}
		if err := ch.Publish("in", "old", false, false, m); err != nil {
			t.Fatal(err)
		}
		select {
		case d := <-deliveries:
			hops, _ := d.Headers["x-shovelled"].([]any)
			if string(d.Body) != body || d.Exchange != "out" || d.RoutingKey != "new" || d.DeliveryMode != amqp.Persistent ||
				len(d.Headers) != 2 || d.Headers["site"] != "a" || len(hops) != 1 || hops[0].(amqp.Table)["shovel-type"] != "static" {
				t.Errorf("got %+v", d)
			}
		case <-time.After(time.Minute): // reached only if the shovel is stuck
			t.Fatalf("message %s was not moved", body)
		}
	}
}
