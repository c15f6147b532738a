package bench

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// options holds the flags of one invocation. If no mode is selected, the tool runs producers and
// consumers.
type options struct {
	Broker  brokerOptions
	Load    loadOptions
	Routing routingOptions
	Length  lengthOptions
	Stream  streamOptions
	Mode    modeOptions
	Output  outputOptions
}

// brokerOptions describes how to connect to the broker and monitor it.
type brokerOptions struct {
	// URI is amqp://user:password@host:port/vhost, or the same with the scheme rabbitmq-stream.
	URI string
	// PID is the broker's process ID, or 0 if unknown. The CPU time and memory of that process and
	// its descendants are reported.
	PID int
	// Heartbeat is in seconds. A negative value accepts the broker's proposal.
	Heartbeat int
	// FrameMax is in bytes. 0 accepts the broker's proposal.
	FrameMax uint32
}

// loadOptions describes the behaviour of producers and consumers.
type loadOptions struct {
	Producers, Consumers int
	// Size is the body size in bytes. Below stampSize, messages are only counted and end-to-end
	// latency is not measured.
	Size                  int
	Persistent, Mandatory bool
	// Confirm is the maximum number of unconfirmed publishes per producer. 0 disables confirms.
	Confirm int
	// Prefetch is each consumer's prefetch limit. 0 means no limit.
	Prefetch int
	AutoAck  bool
	// Priorities, if not 0, gives the messages of the n-th routing key the priority n modulo
	// Priorities.
	Priorities int
	// MultiAck is the number of deliveries that one basic.ack covers.
	MultiAck int
	// Rate is the messages per second of each producer. 0 means no limit.
	Rate float64
	// ConsumerLatency is the simulated processing time per delivery.
	ConsumerLatency time.Duration
	// HoldFirst leaves each consumer's first delivery unacknowledged.
	HoldFirst bool
}

// routingOptions describes the topology.
type routingOptions struct {
	Queues int
	// Pattern is the format of queue names. It contains one %d.
	Pattern   string
	QueueArgs []string
	// ConsumerArgs are arguments of basic.consume.
	ConsumerArgs []string
	// Durable is auto, yes or no; auto follows Persistent.
	Durable string
	// An empty Exchange means the default exchange.
	Exchange, Type string
	// RoutingKeys and Bindings are each either a number of keys to generate or a list of keys.
	RoutingKeys, Bindings string
	// Keep skips deleting the exchange and the queues. Passive expects them to exist.
	Keep, Passive bool
}

// lengthOptions determines when a run ends.
type lengthOptions struct {
	Time, Warmup time.Duration
	// Messages is the number of messages per producer. 0 means no limit.
	Messages uint64
	// Grace is how long a run waits for confirms or deliveries without any progress.
	Grace time.Duration
	// Fill publishes without consuming, and Drain consumes what is in the queues. If both are set,
	// they run in that order.
	Fill, Drain bool
}

// modeOptions selects a measurement other than message flow. The zero value selects none.
type modeOptions struct {
	Declares, Connections, Channels int
	// Pipeline is the maximum number of requests in flight on one connection.
	Pipeline int
	// Parallel is the number of connections that send requests concurrently.
	Parallel int
	// Hold is how long the opened connections or declared queues are kept.
	Hold  time.Duration
	Relay bool
	// RelayBuffer is the relay's read size in bytes.
	RelayBuffer int
	// FsyncDir selects the fsync probe and names its directory.
	FsyncDir string
}

// outputOptions controls how results are printed.
type outputOptions struct {
	JSON, Quiet bool
}

// defaultOptions runs one producer and one consumer on one transient queue until interrupted.
func defaultOptions() options {
	return options{
		Broker:  brokerOptions{URI: "amqp://guest:guest@127.0.0.1:5672/", Heartbeat: -1},
		Load:    loadOptions{Producers: 1, Consumers: 1, Size: 128, MultiAck: 1},
		Routing: routingOptions{Queues: 1, Pattern: "bench-%d", Durable: "auto", Type: "direct"},
		Length:  lengthOptions{Grace: 10 * time.Second},
		Mode:    modeOptions{Pipeline: 1, Parallel: 1, RelayBuffer: 1 << 20},
	}
}

// Limits of the options. They follow from the width of the fields in a stamp,
// and from the memory that a window needs.
const (
	maxProducers = 1 << 16
	maxQueues    = 1 << 20
	maxKeys      = 1 << 16
	maxSize      = 1 << 30
	maxWindow    = 1 << 22
	maxPrefetch  = 1<<16 - 1
)

// modes returns the flag names of the selected modes.
func (m modeOptions) modes() (names []string) {
	for _, c := range []struct {
		name  string
		asked bool
	}{
		{"--declares", m.Declares != 0}, {"--open-connections", m.Connections != 0},
		{"--open-channels", m.Channels != 0}, {"--relay", m.Relay}, {"--fsync-probe", m.FsyncDir != ""},
	} {
		if c.asked {
			names = append(names, c.name)
		}
	}
	return names
}

// validate returns an error for the first option that is out of range or conflicts with another.
func (o *options) validate() error {
	if names := o.Mode.modes(); len(names) > 1 {
		return fmt.Errorf("%s cannot be combined", strings.Join(names, " and "))
	}
	for _, check := range []func() error{o.checkRanges, o.checkLoad, o.checkRouting, o.checkLength, o.checkProtocol} {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

func (o *options) checkRanges() error {
	for _, r := range []struct {
		flag               string
		value              int
		minValue, maxValue int
	}{
		{"--producers", o.Load.Producers, 0, maxProducers},
		{"--consumers", o.Load.Consumers, 0, maxProducers},
		{"--size", o.Load.Size, 0, maxSize},
		{"--confirm", o.Load.Confirm, 0, maxWindow},
		{"--qos", o.Load.Prefetch, 0, maxPrefetch},
		{"--priorities", o.Load.Priorities, 0, 256},
		{"--multi-ack", o.Load.MultiAck, 1, maxPrefetch},
		{"--queues", o.Routing.Queues, 1, maxQueues},
		{"--batch-size", o.Stream.BatchSize, 0, maxPrefetch},
		{"--partitions", o.Stream.Partitions, 0, maxStreams},
		{"--replicas", o.Stream.Replicas, 0, 255},
		{"--heartbeat", o.Broker.Heartbeat, -1, 1<<16 - 1},
		{"--broker-pid", o.Broker.PID, 0, 1 << 30},
		{"--declares", o.Mode.Declares, 0, maxQueues},
		{"--open-connections", o.Mode.Connections, 0, 1 << 20},
		{"--open-channels", o.Mode.Channels, 0, 1 << 30},
		{"--pipeline", o.Mode.Pipeline, 1, maxWindow},
		{"--parallel", o.Mode.Parallel, 1, maxProducers},
		{"--relay-buffer", o.Mode.RelayBuffer, 1, 64 << 20},
	} {
		if r.value < r.minValue || r.value > r.maxValue {
			return fmt.Errorf("%s %d: must be between %d and %d", r.flag, r.value, r.minValue, r.maxValue)
		}
	}
	return nil
}

func (o *options) checkLoad() error {
	l := &o.Load
	switch {
	case l.Rate < 0:
		return fmt.Errorf("--rate %g: must not be negative", l.Rate)
	case l.ConsumerLatency < 0:
		return fmt.Errorf("--consumer-latency %v: must not be negative", l.ConsumerLatency)
	case l.AutoAck && (l.MultiAck > 1 || l.HoldFirst):
		return errors.New("--auto-ack cannot be combined with --multi-ack or --hold-first")
	case l.Prefetch > 0 && l.MultiAck > l.Prefetch:
		return fmt.Errorf("--multi-ack %d with --qos %d: consumers would stall; --multi-ack must not exceed --qos",
			l.MultiAck, l.Prefetch)
	case l.HoldFirst && (l.MultiAck > 1 || l.Prefetch == 1):
		return errors.New("--hold-first needs single acks and a prefetch other than 1")
	case l.Producers == 0 && l.Consumers == 0:
		return errors.New("--producers 0 and --consumers 0: nothing to do")
	case o.Broker.FrameMax != 0 && o.Broker.FrameMax < 4096:
		return fmt.Errorf("--frame-max %d: must be 0 or at least 4096", o.Broker.FrameMax)
	}
	return nil
}

func (o *options) checkRouting() error {
	r := &o.Routing
	switch {
	case strings.Count(r.Pattern, "%") != 1 || !strings.Contains(r.Pattern, "%d"):
		return fmt.Errorf("--queue-pattern %q: must contain %%d once and no other %%", r.Pattern)
	case r.Durable != "auto" && r.Durable != "yes" && r.Durable != "no":
		return fmt.Errorf("--durable %q: must be auto, yes or no", r.Durable)
	case r.Type != "direct" && r.Type != "fanout" && r.Type != "topic":
		return fmt.Errorf("--type %q: must be direct, fanout or topic", r.Type)
	case r.Exchange == "" && r.Bindings != "":
		return errors.New("--bindings needs --exchange: nothing can be bound to the default exchange")
	}
	_, err := parseArguments("--queue-args", r.QueueArgs)
	_, err2 := parseArguments("--consumer-args", r.ConsumerArgs)
	return errors.Join(err, err2)
}

func (o *options) checkLength() error {
	l := &o.Length
	switch {
	case l.Time < 0 || l.Warmup < 0 || l.Grace <= 0:
		return errors.New("--time and --warmup must not be negative, and --grace must be positive")
	case l.Time > 0 && l.Warmup >= l.Time:
		return fmt.Errorf("--warmup %v: must be shorter than --time %v", l.Warmup, l.Time)
	case l.Fill && l.Messages == 0 && l.Time == 0:
		return errors.New("--fill needs --messages or --time")
	case l.Fill && o.Load.Producers == 0:
		return errors.New("--fill needs a producer")
	case l.Drain && o.Load.Consumers == 0:
		return errors.New("--drain needs a consumer")
	}
	return nil
}

// durable reports whether the queues and the exchange are declared durable.
func (o *options) durable() bool {
	if o.Routing.Durable == "auto" {
		return o.Load.Persistent
	}
	return o.Routing.Durable == "yes"
}

// parseCount parses a flag that holds either a number of items to generate or a list. ok is false
// for a list.
func parseCount(flag, s string) (n int, ok bool, err error) {
	n, err = strconv.Atoi(s)
	if err != nil {
		return 0, false, nil
	}
	if n < 1 || n > maxKeys {
		return 0, true, fmt.Errorf("%s %d: must be between 1 and %d, or a list", flag, n, maxKeys)
	}
	return n, true, nil
}

// parseArguments reads the key=value pairs of a flag. Values that look like
// integers or booleans get that type.
func parseArguments(flag string, pairs []string) (message.Table, error) {
	var t message.Table
	for _, p := range pairs {
		name, value, ok := strings.Cut(p, "=")
		if !ok || name == "" {
			return nil, fmt.Errorf("%s %q: must be key=value", flag, p)
		}
		t = append(t, message.Field{Name: name, Value: parseValue(value)})
	}
	return t, nil
}

func parseValue(s string) any {
	if n, err := strconv.ParseInt(s, 10, 64); err == nil {
		return n
	}
	if b, err := strconv.ParseBool(s); err == nil {
		return b
	}
	return s
}
