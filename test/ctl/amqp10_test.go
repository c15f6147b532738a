package ctl

import (
	"strings"
	"testing"

	amqp10 "github.com/Azure/go-amqp"
)

// TestAMQP10Commands lists and closes an AMQP 1.0 connection on a node with the settings of RabbitMQ 3's plugin.
func TestAMQP10Commands(t *testing.T) {
	cli := startNode(t, "enabled_plugins = rabbitmq_amqp1_0", "amqp1_0.default_user = none", "amqp1_0.default_vhost = v10",
		"session_max_per_connection = 3", "link_max_per_session = 7")
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cli.run(t, "rabbitmqctl", "add_vhost", "v10")
	cli.run(t, "rabbitmqctl", "set_permissions", "-p", "v10", "guest", ".*", ".*", ".*")
	_, err := amqp10.Dial(t.Context(), "amqp://"+cli.node.Address(),
		&amqp10.ConnOptions{SASLType: amqp10.SASLTypeAnonymous()})
	if err == nil || !strings.Contains(err.Error(), "no supported auth mechanism") {
		t.Errorf("an anonymous login: %v", err)
	}
	conn, err := amqp10.Dial(t.Context(), cli.node.URL(), &amqp10.ConnOptions{ContainerID: "app"})
	check(err)
	defer conn.Close()
	s, err := conn.NewSession(t.Context(), nil)
	check(err)
	receiver, err := s.NewReceiver(t.Context(), "/queue/jobs", &amqp10.ReceiverOptions{Credit: -1})
	check(err)
	_, err = s.NewSender(t.Context(), "/queues/jobs", nil)
	check(err)
	cli.expect(t, []toolCase{
		{"rabbitmqctl -s list_connections protocol container_id vhost channel_max", "{1,0}\tapp\tv10\t2\n", "", 0},
		{"rabbitmqctl -s list_amqp10_connections container_id", "app\n", "", 0},
		{"rabbitmqctl -s list_channels", "", "", 0},
		{"rabbitmqctl -s list_consumers -p v10 queue_name consumer_tag link_credit", "jobs\t0\t0\n", "", 0},
		{"rabbitmqctl -s list_amqp10_sessions channel_number handle_max incoming_links outgoing_links",
			"0\t6\t1\t1\n", "", 0},
		{"rabbitmqctl -s list_amqp10_links container_id handle direction address unsettled filter",
			"app\t1\tincoming\t/queues/jobs\t0\t[]\napp\t0\toutgoing\t/queue/jobs\t0\t[]\n", "", 0},
		{"rabbitmq-diagnostics -q check_protocol_listener amqp1.0", "is running on node", "", 0},
		{"rabbitmq-plugins -q is_enabled rabbitmq_amqp1_0", "is enabled", "", 0},
	})
	pid := strings.TrimSpace(cli.run(t, "rabbitmqctl", "-s", "list_amqp10_connections").Stdout)
	if r := cli.run(t, "rabbitmqctl", "-q", "close_connection", pid, "the reason"); r.Exit != 0 {
		t.Fatalf("%+v", r)
	}
	if _, err := receiver.Receive(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "the reason") {
		t.Errorf("the connection closed with %v", err)
	}
}
