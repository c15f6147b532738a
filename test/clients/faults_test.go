package clients

import (
	"flag"
	"strconv"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

var faultRepetitions = flag.Int("fault-repetitions", 3, "how often TestFaultActions repeats each action")

// startTestingBroker starts a broker in testing mode that stores its messages on disk.
func startTestingBroker(t *testing.T) *server.Server {
	return servertest.Start(t, servertest.Options{Testing: true, Dir: t.TempDir(), HTTP: "127.0.0.1:0"})
}

// TestFaultActions checks that each fault action gives the same result in every repetition, while another
// virtual host is unaffected.
func TestFaultActions(t *testing.T) {
	t.Parallel()
	actions := []string{"nack", "return", "delay-confirm", "drop-before-confirm", "close-channel", "block",
		"cancel-consumer", "drop-connection", "freeze", "redeliver", "refuse", "header"}
	for _, c := range []struct {
		name, debian          string
		files, command, steps []string
	}{
		{"pika", "python3-pika", []string{python, "/usr/lib/python3/dist-packages/pika"}, []string{python, "pika/faults.py"}, actions},
		{"amqplib", "nodejs", []string{"node", "node/node_modules/amqplib"}, []string{"node", "node/faults.js"}, append(actions, "heartbeat")},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			requireInstalled(t, c.debian, c.files...)
			b := startTestingBroker(t)
			definitions := strings.ReplaceAll(`{"vhosts":[{"name":"NAME"}],
				"permissions":[{"user":"guest","vhost":"NAME","configure":".*","write":".*","read":".*"}]}`, "NAME", c.name)
			apitest.Guest(b.HTTPAddr()).Call(t, "POST", "definitions", definitions)
			command := append(c.command, b.Addr(), b.HTTPAddr(), strconv.Itoa(*faultRepetitions))
			script{command: command, steps: c.steps}.run(t)
		})
	}
}
