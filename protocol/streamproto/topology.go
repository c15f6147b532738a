package streamproto

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
	"github.com/leveretmq/leveret/queue"
)

// change runs a blocking change of the topology and responds to r. The protocol's responses have no
// text, so the reason for a refusal is logged.
func (c *conn) change(r *wire.Request, action string, f func(context.Context) (wire.Code, error)) error {
	var code wire.Code
	var cause error
	if err := c.await(func(ctx context.Context) { code, cause = f(ctx) }); err != nil {
		return err
	}
	if cause != nil && code != wire.StreamAlreadyExists && code != wire.StreamDoesNotExist {
		c.log.Warn("cannot "+action, "name", r.Stream[:min(len(r.Stream), maxNameBytes)], "code", code.String(), "err", cause)
	}
	c.respond(r, code, nil)
	return nil
}

// resultOf returns the results for conn.change.
func resultOf(err error) (wire.Code, error) { return codeOf(err), err }

// awaitReply returns the error that start passes to its argument, or ctx's.
func awaitReply(ctx context.Context, start func(reply func(error))) error {
	result := make(chan error, 1)
	start(func(err error) { result <- err })
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// newName returns the name under which a stream or super stream is created. Like RabbitMQ, it removes
// line breaks.
func newName(given string) (string, error) {
	name := strings.NewReplacer("\r", "", "\n", "").Replace(given)
	if name == "" || len(name) > maxNameBytes || strings.HasPrefix(name, "amq.") {
		return "", errors.New("a name must have 1 to 255 bytes and must not start with 'amq.'")
	}
	return name, nil
}

// queueArguments converts the arguments of a new stream to those of a queue. Like RabbitMQ, it
// ignores unknown ones.
func queueArguments(given wire.Properties) (message.Table, error) {
	args := message.Table{{Name: "x-queue-type", Value: "stream"}}
	for _, key := range []string{"max-age", "stream-max-segment-age", "queue-leader-locator", queue.PlacementTagKey} {
		if value := given.Get(key); value != "" {
			args = append(args, message.Field{Name: "x-" + key, Value: value})
		}
	}
	switch value := given.Get(queue.CompactionKey); value {
	case "":
	case "true", "false":
		args = append(args, message.Field{Name: "x-" + queue.CompactionKey, Value: value == "true"})
	default:
		return nil, fmt.Errorf("invalid argument %s: expected true or false", queue.CompactionKey)
	}
	for _, key := range []string{
		"max-length-bytes", "stream-max-segment-size-bytes", "initial-cluster-size", "stream-filter-size-bytes",
		queue.CompactionDirtyPercentKey, queue.CompactionMaxLagKey, queue.CompactionMinLagKey,
		queue.TombstoneRetentionKey,
	} {
		value := given.Get(key)
		if value == "" {
			continue
		}
		n, err := strconv.ParseInt(value, 10, 64)
		if _, unsignedErr := strconv.ParseUint(value, 10, 64); unsignedErr == nil && key == "max-length-bytes" {
			err = nil // the .NET client's limit is unsigned, and ParseInt has returned the nearest value
		}
		if err != nil {
			return nil, fmt.Errorf("invalid argument %s: expected an integer", key)
		}
		if key == "stream-filter-size-bytes" && (n < 16 || n > 255) {
			return nil, fmt.Errorf("invalid argument %s: expected 16 to 255", key)
		}
		args = append(args, message.Field{Name: "x-" + key, Value: n})
	}
	return args, nil
}

func (c *conn) create(r *wire.Request) error {
	return c.change(r, "create stream", func(ctx context.Context) (wire.Code, error) {
		name, nameErr := newName(r.Stream)
		args, argsErr := queueArguments(r.Properties)
		if err := errors.Join(nameErr, argsErr); err != nil {
			return wire.PreconditionFailed, err
		}
		_, existed := c.session.QueueRefByName(name)
		err := awaitReply(ctx, func(reply func(error)) {
			m := &broker.QueueDeclare{Queue: name, Durable: true, Arguments: args}
			c.session.DeclareQueue(m, func(_ broker.QueueInfo, err error) { reply(err) })
		})
		switch code := codeOf(err); {
		case code == wire.OK && existed:
			return wire.StreamAlreadyExists, nil
		case code == wire.StreamDoesNotExist: // the stream exists, but its node is down
			return wire.StreamNotAvailable, err
		}
		return resultOf(err)
	})
}

func (c *conn) delete(r *wire.Request) error {
	return c.change(r, "delete stream", func(ctx context.Context) (wire.Code, error) {
		if _, code := c.findStream(r.Stream, broker.Configure); code != wire.OK {
			return code, nil
		}
		return resultOf(awaitReply(ctx, func(reply func(error)) {
			c.session.DeleteQueue(&broker.QueueDelete{Queue: r.Stream}, func(_ int, err error) { reply(err) })
		}))
	})
}

func (c *conn) createSuperStream(r *wire.Request) error {
	return c.change(r, "create super stream", func(context.Context) (wire.Code, error) {
		name, nameErr := newName(r.Stream)
		args, argsErr := queueArguments(r.Properties)
		if err := errors.Join(nameErr, argsErr); err != nil {
			return wire.PreconditionFailed, err
		}
		for _, partition := range r.Streams {
			if _, err := newName(partition); err != nil {
				return wire.PreconditionFailed, fmt.Errorf("invalid partition: %w", err)
			}
		}
		return resultOf(c.session.CreateSuperStream(name, r.Streams, r.BindingKeys, args))
	})
}

func (c *conn) deleteSuperStream(r *wire.Request) error {
	return c.change(r, "delete super stream", func(context.Context) (wire.Code, error) {
		return resultOf(c.session.DeleteSuperStream(r.Stream))
	})
}

func (c *conn) partitions(r *wire.Request) error {
	return c.listStreams(r, c.session.Partitions, broker.Read, broker.Write)
}

func (c *conn) route(r *wire.Request) error {
	lookUp := func(name string) ([]string, error) { return c.session.RouteSuperStream(name, r.Name) }
	return c.listStreams(r, lookUp, broker.Write)
}

// listStreams responds to r with the result of a blocking lookup in the request's super stream, for
// which each permission in anyOf is sufficient.
func (c *conn) listStreams(r *wire.Request, lookUp func(string) ([]string, error), anyOf ...broker.Access) error {
	var streams []string
	var failure error
	err := c.await(func(context.Context) {
		if failure = c.session.CheckLookupAccess("exchange", r.Stream, anyOf...); failure == nil {
			streams, failure = lookUp(r.Stream)
		}
	})
	if err != nil {
		return err
	}
	c.respond(r, codeOf(failure), func(f wire.Frame) wire.Frame { return f.Texts(streams) })
	return nil
}

// noLeader is the reference that stands for no node in a response to Metadata.
const noLeader = 0xffff

// placement describes one stream in a response to Metadata. Nodes are indexes of topology.nodes.
type placement struct {
	name     string
	code     wire.Code
	leader   uint16
	replicas []uint16
}

// topology is a response to Metadata.
type topology struct {
	nodes   []Address
	streams []placement
}

func (c *conn) metadata(r *wire.Request) error {
	var t topology
	if err := c.await(func(ctx context.Context) { t = c.describe(ctx, r.Streams) }); err != nil {
		return err
	}
	c.send(wire.Metadata|wire.Response, func(f wire.Frame) wire.Frame {
		f = f.Uint32(r.Correlation).Count(len(t.nodes))
		for i, a := range t.nodes {
			f = f.Uint16(uint16(i)).Text(a.Host).Uint32(uint32(a.Port))
		}
		f = f.Count(len(t.streams))
		for _, p := range t.streams {
			f = f.Text(p.name).Code(p.code).Uint16(p.leader).Count(len(p.replicas))
			for _, node := range p.replicas {
				f = f.Uint16(node)
			}
		}
		return f
	})
	return nil
}

// describe finds the nodes of streams. It lists a repeated name once, as clients expect. It may block.
func (c *conn) describe(ctx context.Context, names []string) (t topology) {
	own := c.ownAddress()
	index := func(node string) uint16 {
		a := own
		if lookUp := c.srv.opt.NodeAddress; lookUp != nil && node != c.srv.opt.Broker.NodeName() {
			if known, ok := lookUp(node, c.base.IsTLS()); ok {
				a = known
			}
		}
		if !slices.Contains(t.nodes, a) {
			t.nodes = append(t.nodes, a)
		}
		return uint16(slices.Index(t.nodes, a))
	}
	var missing wire.Code // the code for an unknown stream; 0 until the node has caught up
	seen := make(map[string]bool, len(names))
	for _, name := range names {
		if seen[name] {
			continue
		}
		seen[name] = true
		p := placement{name: name, code: wire.StreamDoesNotExist, leader: noLeader}
		refusal := ctx.Err() // an authorization backend can be slow for each of many names
		if refusal == nil {
			refusal = c.session.CheckLookupAccess("queue", name, broker.Read, broker.Write)
		}
		if refusal != nil {
			p.code = codeOf(refusal)
			t.streams = append(t.streams, p)
			continue
		}
		ref, ok := c.session.QueueRefByName(name)
		if !ok && missing == 0 { // a node that is behind the cluster must not deny that a stream exists
			if missing = codeOf(c.session.CatchUp()); missing != wire.StreamNotAvailable {
				missing = wire.StreamDoesNotExist
			}
			ref, ok = c.session.QueueRefByName(name)
		}
		if !ok {
			p.code = missing
		} else if st := ref.Stream(); st != nil {
			leader, replicas := st.Members()
			if p.code = wire.StreamNotAvailable; leader != "" || len(replicas) > 0 {
				// Clients fail if a stream has no leader, as it has for a moment after its creation. This
				// node then stands in, and the client's next command waits for the election.
				p.code, p.leader = wire.OK, index(cmp.Or(leader, c.srv.opt.Broker.NodeName()))
			}
			for _, node := range replicas {
				p.replicas = append(p.replicas, index(node))
			}
		}
		t.streams = append(t.streams, p)
	}
	return t
}
