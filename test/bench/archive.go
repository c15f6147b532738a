package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strconv"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/leveretmq/leveret/test/harness/seaweed"
	"github.com/leveretmq/leveret/test/streamload"
)

// archiveRows returns the benchmarks of the archive. SeaweedFS runs on the same machine as the node.
func archiveRows() []row {
	return []row{
		{key: "archive-read", title: "1 KiB, read from the archive", optional: true, leveretOnly: true, measureCluster: withArchive(archiveRead),
			limits: []limit{{"time relative to download " + times, 2, itself}}},
		{key: "archive-write", title: "1 KiB, write while archiving", optional: true, leveretOnly: true, measureCluster: withArchive(archiveWrite),
			limits: []limit{{"time relative to no archive " + times, 1 / 0.9, itself}}},
	}
}

// archiveNode is a node that has store as its object store.
type archiveNode struct {
	*broker
	store *seaweed.Server
	api   int // the port of the HTTP API
}

// withArchive wraps a measurement so that it runs on a new node with a new store.
func withArchive(measure func(context.Context, *runner, *archiveNode) ([]metric, error)) clusterFunc {
	return func(ctx context.Context, r *runner, build *product) (metrics []metric, err error) {
		n := &archiveNode{}
		var free []string
		for len(free) <= seaweed.Ports {
			if n.api, err = freePort(); err != nil {
				return nil, err
			}
			if port := strconv.Itoa(n.api); !slices.Contains(free, port) {
				free = append(free, port)
			}
		}
		if n.store, err = seaweed.Launch(free[:seaweed.Ports]); err != nil {
			return nil, err
		}
		p := configuredNode(build.binary, n.store.Config("cold"))
		withoutAPI := p.command
		p.command = func(dir string, listeners ports) (*exec.Cmd, func(), error) {
			cmd, cleanup, err := withoutAPI(dir, listeners)
			cmd.Args = append(cmd.Args, "--http", address(n.api))
			return cmd, cleanup, err
		}
		if n.broker, err = newBroker(ctx, p, r.scratch, withStreams); err == nil {
			metrics, err = measure(ctx, r, n)
			r.notePeak(cluster{n.broker})
		}
		return metrics, errors.Join(err, cluster{n.broker}.close(), n.store.Close())
	}
}

// setPolicy sets the policy of all streams. definition holds the members of a JSON object.
func (n *archiveNode) setPolicy(ctx context.Context, definition string) error {
	_, err := n.tool(ctx, "ctl", "set_policy", "archive", "", "{"+definition+"}")
	return err
}

// awaitStatus waits until a field of a stream's archive status has reached goal.
func (n *archiveNode) awaitStatus(ctx context.Context, s *streamload.Stream, field string, goal int) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	for ; ; time.Sleep(100 * time.Millisecond) {
		var q struct{ Archive map[string]any }
		body, _, err := n.get(ctx, n.api, "/api/queues/%2F/"+s.Name)
		if err == nil {
			err = json.Unmarshal(body, &q)
		}
		if err != nil {
			return fmt.Errorf("wait until %s is %d: %w", field, goal, err)
		}
		if value, _ := q.Archive[field].(float64); int(value) >= goal {
			return nil
		}
	}
}

func (r *runner) archiveLoad() streamload.Load { return r.streamLoad(1024, 100, 1_000_000) }

// archiveRead compares a consumer of archived messages with a download of their objects, one after the other.
func archiveRead(ctx context.Context, r *runner, n *archiveNode) ([]metric, error) {
	l := r.archiveLoad()
	s, _, err := cluster{n.broker}.fillStream(ctx, 1, l)
	if err == nil {
		err = n.setPolicy(ctx, `"archive": "cold", "local-max-length-bytes": 0, "stream-max-segment-age": "1s"`)
	}
	if err == nil {
		err = n.awaitStatus(ctx, s, "archived_end_offset", l.Messages)
	}
	if err == nil { // the newest segment stays on the disk, so it gets a message that is not read
		time.Sleep(time.Second)
		_, err = s.Write(ctx, streamload.Load{Size: l.Size, Batch: 1, Messages: 1, First: l.Messages})
	}
	if err == nil {
		err = n.awaitStatus(ctx, s, "local_first_offset", l.Messages)
	}
	if err == nil {
		err = n.download(ctx) // warms up the store
	}
	if err != nil {
		return nil, err
	}
	plain, err1 := cluster{n.broker}.timed("download", l.Messages, 0, func() error { return n.download(ctx) })
	read, err2 := cluster{n.broker}.timed("read", l.Messages, 0, func() error { return s.Read(ctx, 0, l.Messages, l.Size) })
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	return []metric{plain[0], read[0], read[1], {"time relative to download", times, plain[0].value / read[0].value}}, nil
}

func (n *archiveNode) download(ctx context.Context) error {
	objects, err := n.store.Objects(ctx, "")
	if err != nil {
		return err
	}
	buffer := make([]byte, 1<<20)
	for key := range objects {
		body, _, _, err := minio.Core{Client: n.store.Client}.GetObject(ctx, seaweed.Bucket, key,
			minio.GetObjectOptions{})
		if err != nil {
			return err
		}
		_, err = io.CopyBuffer(struct{ io.Writer }{io.Discard}, body, buffer) // io.Discard alone reads 8 KiB at a time
		if err := errors.Join(err, body.Close()); err != nil {
			return err
		}
	}
	return nil
}

// archiveWrite compares the publish rates of a stream without and one with an archive. Both keep a tenth of
// their messages on the disk.
func archiveWrite(ctx context.Context, r *runner, n *archiveNode) ([]metric, error) {
	l := r.archiveLoad()
	local := l.Messages * l.Size / 10
	segments := fmt.Sprintf(`"stream-max-segment-size-bytes": %d`, local/4)
	var results [2][]metric
	for i, definition := range []string{
		fmt.Sprintf(`"max-length-bytes": %d, %s`, local, segments),
		fmt.Sprintf(`"archive": "cold", "local-max-length-bytes": %d, %s`, local, segments),
	} {
		if err := n.setPolicy(ctx, definition); err != nil {
			return nil, err
		}
		s, metrics, err := cluster{n.broker}.fillStream(ctx, 1, l)
		if results[i] = metrics; err == nil && i == 1 {
			err = n.awaitStatus(ctx, s, "archived_end_offset", l.Messages/2)
		}
		if err == nil {
			err = s.Delete(ctx)
		}
		if err != nil {
			return nil, err
		}
	}
	without, with := results[0], results[1]
	return []metric{{"without archive", perSecond, without[0].value}, {"without archive", micros, without[1].value},
		{"with archive", perSecond, with[0].value}, {"with archive", micros, with[1].value},
		{"time relative to no archive", times, without[0].value / with[0].value}}, nil
}
