package deploy

import (
	"strings"
	"syscall"
	"testing"
)

// TestImportErrorsInImage checks that both CLI tools and a failed start say where an invalid
// definition is.
func TestImportErrorsInImage(t *testing.T) {
	withEngine(t, func(e *engine) {
		const location = `queues[0] (name "orders", vhost "/"), key "arguments.x-message-ttl"`
		c := e.create(containerSpec{})
		c.exec("sh", "-c", `echo "$0" >/tmp/bad.json`,
			`{"queues":[{"name":"orders","vhost":"/","arguments":{"x-message-ttl":null}}]}`)
		c.start().started()
		require := func(command string) {
			if out, err := c.try("", "sh", "-c", command); err == nil || !strings.Contains(out, location) ||
				!strings.Contains(out, "null_not_allowed") {
				t.Errorf("%s: %v\n%s", command, err, out)
			}
		}
		require("rabbitmqctl import_definitions /tmp/bad.json")
		require("rabbitmqadmin import /tmp/bad.json")
		c.remove(syscall.SIGTERM)
		require("echo 'load_definitions = /tmp/bad.json' >/etc/rabbitmq/rabbitmq.conf; rabbitmq-server")
	})
}
