package cluster

import (
	"context"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// pikaReader prints the messages of the topic "out". Its arguments are a URL and lastRecord.
const pikaReader = `
import sys, pika
connection = pika.BlockingConnection(pika.URLParameters(sys.argv[1]))
for stream in "out-0", "out-1":
    channel = connection.channel()
    channel.basic_qos(prefetch_count=1000)
    for method, _, body in channel.consume(stream, arguments={"x-stream-offset": "first"}):
        print(body.decode())
        channel.basic_ack(method.delivery_tag)
        if body.decode() == sys.argv[2]:
            break
`

// expectCopiesInPrograms reads the result of TestKafkaCopiesExactlyOnce with clients that need real processes.
func expectCopiesInPrograms(t *testing.T, n *node, seeds []string, total int) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	for reader, cmd := range map[string]*exec.Cmd{
		"librdkafka": exec.CommandContext(ctx, "kcat", "-C", "-e", "-b", strings.Join(seeds, ","), "-t", "out",
			"-X", "isolation.level=read_committed", "-X", "check.crcs=true"),
		"pika": exec.CommandContext(ctx, "/usr/bin/python3", "-c", pikaReader, n.URL(), lastRecord),
	} {
		cmd.Stderr = t.Output()
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v", reader, err)
		}
		expectEachOnce(t, reader, strings.Fields(string(out)), total)
	}
}
