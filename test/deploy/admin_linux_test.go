package deploy

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// TestAdmin runs, inside the image, the rabbitmqadmin commands that Testcontainers for Java issues
// for its with... methods. Every command must succeed.
func TestAdmin(t *testing.T) {
	tree := buildImageTree(t)
	api := testkit.ReservePort(t)
	writeFile(t, tree, "/etc/rabbitmq/conf.d/20-here.conf", "management.tcp.port = "+api+"\nprometheus.tcp.port = 0\n")
	// port 15672 may be in use
	writeFile(t, tree, "/var/lib/rabbitmq/.rabbitmqadmin.conf", "[default]\nport = "+api+"\n")
	p := startProcess(t, containerCommand(t, tree, false, "RABBITMQ_NODE_PORT="+testkit.ReservePort(t), "RABBITMQ_DEFAULT_PASS=guest"))
	p.await("Server startup complete")
	for line, want := range map[string]string{
		"declare vhost name=v":               "vhost declared",
		"declare vhost name=w tracing=false": "vhost declared",
		"declare queue name=plain":           "queue declared",
		`declare queue name=full auto_delete=false durable=true arguments={"x-message-ttl":60000,"x-queue-type":"quorum"}`: "queue declared",
		"declare exchange name=direct type=direct": "exchange declared",
		`declare exchange name=full type=topic auto_delete=false internal=false durable=true arguments={"alternate-exchange":"amq.fanout"}`: "exchange declared",
		"--vhost=/ declare exchange name=other type=fanout auto_delete=false internal=true durable=true arguments={}":                       "exchange declared",
		"declare binding source=amq.topic destination=amq.direct routing_key=a.# destination_type=exchange arguments={}":                    "binding declared",
		"declare binding source=amq.direct destination=amq.fanout destination_type=exchange":                                                "binding declared",
		"declare user name=u password=s3cret tags=":                                                         "user declared",
		"declare user name=a password=s3cret tags=administrator,monitoring":                                 "user declared",
		"declare permission vhost=/ user=guest configure=.* write=.* read=.*":                               "permission declared",
		`declare policy name=p pattern=.* definition={"max-length":10}`:                                     "policy declared",
		`declare policy --vhost=/ name=q pattern=.* definition={"max-length":10}`:                           "policy declared",
		`declare operator_policy name=o pattern=.* priority=1 apply-to=queues definition={"expires":60000}`: "operator_policy declared",
		`declare parameter component=vhost-limits name=limits value={"max-queues":99}`:                      "parameter declared",
		"declare vhost_limit vhost=/ name=max-connections value=17":                                         "vhost_limit declared",
		"list vhosts name": "| / ",
	} {
		cmd := containerCommand(t, tree, false)
		cmd.Path = "/usr/local/bin/rabbitmqadmin"
		cmd.Args = append([]string{filepath.Base(cmd.Path)}, strings.Fields(line)...)
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v, %s", line, err, out)
		}
	}
	p.stop()
}
