package bench

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
)

// streamOptions are the flags that only the stream protocol has. 0 means that a flag is not set.
type streamOptions struct {
	// BatchSize is the maximum number of messages in a Publish frame.
	BatchSize int
	// Partitions selects a super stream.
	Partitions int
	// Replicas is the initial cluster size of the streams.
	Replicas int
}

const (
	streamScheme = "rabbitmq-stream"

	defaultBatchSize    = 100
	defaultStreamWindow = 10_000
	defaultCredit       = 10
	defaultSuperStream  = "bench"

	// maxStreams is the number of publisher and subscription IDs of a connection.
	maxStreams = 256
	// maxCredit is the largest credit in chunks; RabbitMQ reads it as a signed 16-bit number.
	maxCredit = 1<<15 - 1
)

// usesStreamProtocol reports whether the URI selects the stream protocol instead of AMQP 0-9-1.
func (b brokerOptions) usesStreamProtocol() bool {
	return strings.HasPrefix(strings.ToLower(b.URI), streamScheme+":")
}

// checkProtocol refuses the flags that do not apply to the selected protocol.
func (o *options) checkProtocol() error {
	if !o.Broker.usesStreamProtocol() {
		if o.Stream != (streamOptions{}) {
			return errors.New("--batch-size, --partitions and --replicas need a rabbitmq-stream:// URI")
		}
		return nil
	}
	l, r := &o.Load, &o.Routing
	amqpOnly := o.Mode.modes()
	for _, f := range []struct {
		name string
		set  bool
	}{
		{"--mandatory", l.Mandatory}, {"--auto-ack", l.AutoAck}, {"--multi-ack", l.MultiAck > 1},
		{"--priorities", l.Priorities > 0}, {"--hold-first", l.HoldFirst}, {"--consumer-latency", l.ConsumerLatency > 0},
		{"--consumer-args", len(r.ConsumerArgs) > 0}, {"--routing-keys", r.RoutingKeys != ""},
		{"--bindings", r.Bindings != ""}, {"--type", r.Type != "direct"}, {"--durable no", r.Durable == "no"},
	} {
		if f.set {
			amqpOnly = append(amqpOnly, f.name)
		}
	}
	defaults := defaultOptions().Routing
	switch {
	case len(amqpOnly) > 0:
		return fmt.Errorf("%s cannot be used with a rabbitmq-stream:// URI", strings.Join(amqpOnly, " and "))
	case r.Queues > maxStreams:
		return fmt.Errorf("--queues %d: must be at most %d with the stream protocol", r.Queues, maxStreams)
	case l.Prefetch > maxCredit:
		return fmt.Errorf("--qos %d: must be at most %d with the stream protocol", l.Prefetch, maxCredit)
	case o.Stream.Partitions == 0 && r.Exchange != "":
		return errors.New("--exchange names a super stream, and needs --partitions")
	case o.Stream.Partitions > 0 && (r.Queues != defaults.Queues || r.Pattern != defaults.Pattern):
		return errors.New("--partitions cannot be combined with --queues or --queue-pattern")
	case strings.Contains(r.Exchange, "%"):
		return fmt.Errorf("--exchange %q: the name of a super stream must not contain %%", r.Exchange)
	}
	return nil
}

// applyStreamDefaults fills in the defaults of the stream protocol. It describes the partitions of a
// super stream as queues, because clients publish to them directly. It returns the name of the super
// stream, or "".
func (o *options) applyStreamDefaults() (superStream string) {
	o.Stream.BatchSize = cmp.Or(o.Stream.BatchSize, defaultBatchSize)
	o.Load.Confirm = cmp.Or(o.Load.Confirm, defaultStreamWindow)
	o.Load.Prefetch = cmp.Or(o.Load.Prefetch, defaultCredit)
	if o.Stream.Partitions > 0 {
		superStream = cmp.Or(o.Routing.Exchange, defaultSuperStream)
		o.Routing.Queues, o.Routing.Pattern, o.Routing.Exchange = o.Stream.Partitions, superStream+"-%d", ""
	}
	return superStream
}
