package bench

import (
	"context"
	"fmt"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/unitflag"
	"github.com/leveretmq/leveret/internal/units"
)

const longHelp = `Measure the throughput and latency of any AMQP 0-9-1 broker, like PerfTest.

Producers and consumers run until --time has passed, --messages have been
delivered or you press Ctrl-C. Set --broker-pid to report the broker's CPU time per
message. Results go to stdout, progress to stderr. The exit code is 1 if the broker
rejects a request, or if a message is lost, duplicated or delivered out of order.

A rabbitmq-stream:// URI selects the RabbitMQ stream protocol. The queues are then
streams, and every consumer of a stream receives all its messages. --confirm defaults
to 10000, and --qos is the credit in chunks, by default 10.`

const examples = `  # one producer, one consumer, persistent with confirms, ten seconds
  leveret bench --persistent --confirm 1000 --qos 1000 --time 10s
  # publish a million messages, then consume them
  leveret bench --fill --drain --persistent --confirm 1000 --messages 1000000
  # fan-out to ten queues
  leveret bench --exchange f --type fanout --queues 10 --auto-ack --time 5s
  # 10,000 topic bindings
  leveret bench --exchange t --type topic --bindings 10000 --routing-keys 1000 --auto-ack --time 5s
  # the stream protocol: a super stream with three partitions and three replicas
  leveret bench --uri rabbitmq-stream://localhost --partitions 3 --replicas 3 -x 3 -y 3 --time 10s
  # declares, connections and channels per second
  leveret bench --declares 10000 --durable yes --pipeline 100
  leveret bench --open-connections 5000 --parallel 4
  leveret bench --open-channels 50000 --pipeline 100`

// Command returns the `leveret bench` command.
func Command() *cobra.Command {
	o := defaultOptions()
	cmd := &cobra.Command{
		Use:           "bench",
		Short:         "Benchmark a broker's throughput and latency",
		Long:          longHelp,
		Example:       examples,
		Args:          cobra.NoArgs,
		SilenceUsage:  true,
		SilenceErrors: false,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.validate(); err != nil {
				return fmt.Errorf("%w (see %s --help)", err, cmd.CommandPath())
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			return execute(ctx, o, cmd)
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	loadFlags(flags, &o.Load)
	lengthFlags(flags, &o.Length)
	routingFlags(flags, &o.Routing)
	brokerFlags(flags, &o.Broker)
	streamFlags(flags, &o.Stream)
	modeFlags(flags, &o.Mode)
	flags.BoolVar(&o.Output.JSON, "json", false, "print the result as JSON")
	flags.BoolVar(&o.Output.Quiet, "quiet", false, "do not print progress every second")
	return cmd
}

// execute runs the benchmark and prints the result. If verification failed, it also returns an
// error.
func execute(ctx context.Context, o options, cmd *cobra.Command) error {
	if ctx == nil {
		ctx = context.Background()
	}
	progress := cmd.ErrOrStderr()
	if o.Output.Quiet {
		progress = nil
	}
	result, err := run(ctx, o, progress)
	if err != nil {
		return err
	}
	if err := result.print(cmd.OutOrStdout(), o.Output.JSON); err != nil {
		return fmt.Errorf("print the result: %w", err)
	}
	return result.verificationError()
}

func loadFlags(f *pflag.FlagSet, l *loadOptions) {
	f.IntVarP(&l.Producers, "producers", "x", l.Producers, "number of producers, with one connection each")
	f.IntVarP(&l.Consumers, "consumers", "y", l.Consumers, "number of consumers, with one connection each")
	f.IntVarP(&l.Size, "size", "s", l.Size, "body size in bytes; order checks and end-to-end latency need at least 24")
	unitflag.Integers(f, units.Bytes, "size")
	f.BoolVar(&l.Persistent, "persistent", l.Persistent,
		"publish persistent messages (delivery mode 2) to durable queues")
	f.BoolVar(&l.Mandatory, "mandatory", l.Mandatory,
		"set the mandatory flag, so that unroutable messages are returned")
	f.IntVarP(&l.Confirm, "confirm", "c", l.Confirm,
		"maximum unconfirmed publishes per producer; 0 disables publisher confirms")
	f.IntVarP(&l.Prefetch, "qos", "q", l.Prefetch, "prefetch limit of each consumer; 0 means no limit")
	f.BoolVarP(&l.AutoAck, "auto-ack", "a", l.AutoAck, "consume without acknowledgements")
	f.IntVarP(&l.MultiAck, "multi-ack", "A", l.MultiAck, "number of deliveries to acknowledge with one basic.ack")
	f.IntVar(&l.Priorities, "priorities", l.Priorities,
		"assign priorities 0 to N-1 to the routing keys round-robin; 0 sets no priority")
	f.Float64VarP(&l.Rate, "rate", "r", l.Rate, "messages per second per producer; 0 means no limit")
	f.DurationVarP(&l.ConsumerLatency, "consumer-latency", "L", l.ConsumerLatency,
		"simulated processing time per delivery")
	f.BoolVar(&l.HoldFirst, "hold-first", l.HoldFirst, "never acknowledge a consumer's first delivery")
}

func lengthFlags(f *pflag.FlagSet, l *lengthOptions) {
	f.DurationVarP(&l.Time, "time", "z", l.Time, "duration of the run; 0 runs until --messages or Ctrl-C")
	f.DurationVar(&l.Warmup, "warmup", l.Warmup, "initial period to exclude from the results")
	f.Uint64VarP(&l.Messages, "messages", "C", l.Messages, "messages per producer; 0 means no limit")
	f.DurationVar(&l.Grace, "grace", l.Grace, "give up after this long without progress")
	unitflag.Durations(f, "consumer-latency", "time", "warmup", "grace")
	f.BoolVar(&l.Fill, "fill", l.Fill, "publish without consumers; the queues are kept unless --drain is also set")
	f.BoolVar(&l.Drain, "drain", l.Drain, "consume the messages that are in the queues")
}

func routingFlags(f *pflag.FlagSet, r *routingOptions) {
	f.IntVar(&r.Queues, "queues", r.Queues, "number of queues, distributed over producers and consumers")
	f.StringVar(&r.Pattern, "queue-pattern", r.Pattern, "format of queue names, with one %d")
	f.StringSliceVar(&r.QueueArgs, "queue-args", r.QueueArgs, "queue arguments, key=value,...")
	f.StringSliceVar(&r.ConsumerArgs, "consumer-args", r.ConsumerArgs,
		"consumer arguments, key=value,...; use x-stream-offset=first to read a stream")
	f.StringVar(&r.Durable, "durable", r.Durable,
		"declare durable queues and exchange: auto (follow --persistent), yes or no")
	f.StringVarP(&r.Exchange, "exchange", "e", r.Exchange,
		"exchange to declare and use; without it, the default exchange is used")
	f.StringVarP(&r.Type, "type", "t", r.Type, "type of --exchange: direct, fanout or topic")
	f.StringVarP(&r.RoutingKeys, "routing-keys", "k", r.RoutingKeys,
		"routing keys: a number of keys to generate, or a comma-separated list")
	f.StringVar(&r.Bindings, "bindings", r.Bindings,
		"binding keys: a number of keys to generate, or a comma-separated list")
	f.BoolVar(&r.Keep, "keep", r.Keep, "do not delete the queues and the exchange afterwards")
	f.BoolVarP(&r.Passive, "passive", "p", r.Passive,
		"use existing queues and exchange without declaring, purging or deleting them")
}

func brokerFlags(f *pflag.FlagSet, b *brokerOptions) {
	f.StringVarP(&b.URI, "uri", "u", b.URI, "URI of the broker, with the scheme amqp or rabbitmq-stream")
	f.IntVar(&b.PID, "broker-pid", b.PID, "process ID of a local broker, to report its CPU and memory use")
	f.IntVarP(&b.Heartbeat, "heartbeat", "b", b.Heartbeat, "heartbeat timeout in seconds; -1 uses the broker's value")
	unitflag.Integers(f, units.Seconds, "heartbeat")
	f.Uint32Var(&b.FrameMax, "frame-max", b.FrameMax, "frame_max in bytes; 0 uses the broker's value")
	unitflag.Integers(f, units.Bytes, "frame-max")
}

func streamFlags(f *pflag.FlagSet, s *streamOptions) {
	f.IntVar(&s.BatchSize, "batch-size", 0, "stream protocol: maximum messages per Publish frame; 0 means 100")
	f.IntVar(&s.Partitions, "partitions", 0,
		"stream protocol: use a super stream with this many partitions, named by --exchange or else \"bench\"")
	f.IntVar(&s.Replicas, "replicas", 0, "stream protocol: replicas of each stream; 0 uses the broker's default")
}

func modeFlags(f *pflag.FlagSet, m *modeOptions) {
	f.IntVar(&m.Declares, "declares", 0, "instead of publishing, measure declaring this many queues")
	f.IntVar(&m.Connections, "open-connections", 0, "instead of publishing, measure opening this many connections")
	f.IntVar(&m.Channels, "open-channels", 0, "instead of publishing, measure opening this many channels")
	f.IntVar(&m.Pipeline, "pipeline", m.Pipeline,
		"maximum requests in flight per connection (--declares, --open-channels)")
	f.IntVar(&m.Parallel, "parallel", m.Parallel, "number of connections that send requests concurrently")
	f.DurationVar(&m.Hold, "hold", 0, "keep the connections or queues for this long before reading the broker's memory use")
	unitflag.Durations(f, "hold")
	f.BoolVar(&m.Relay, "relay", false, "measure a bare TCP relay instead of a broker, as a baseline")
	f.IntVar(&m.RelayBuffer, "relay-buffer", m.RelayBuffer, "read size of --relay in bytes")
	unitflag.Integers(f, units.Bytes, "relay-buffer")
	f.StringVar(&m.FsyncDir, "fsync-probe", "", "measure pwrite + fdatasync in this directory instead of a broker")
}
