package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// A product is a broker program that can be measured.
type product struct {
	name        string
	isRabbitMQ  bool   // RabbitMQ runs fewer operations in some rows
	isNATS      bool   // the client port of NATS takes the place of the AMQP port
	isMosquitto bool   // Mosquitto has only the MQTT ports
	natsOptions string // for the jetstream block of the configuration
	binary      string // path of the server's binary, or of RabbitMQ's server script
	// command returns the command that starts the broker on a data directory. cleanup, if not nil,
	// must be called after the broker has exited.
	command func(dir string, p ports) (cmd *exec.Cmd, cleanup func(), err error)
}

func (p *product) isLeveret() bool { return !p.isRabbitMQ && !p.isNATS && !p.isMosquitto }

// ports are the ports that a broker listens on; 0 means disabled.
type ports struct {
	amqp, http, metrics, stream, kafka int
	mqtt, stomp, webMQTT, webSTOMP     int
	shovels                            bool // enables the shovel plugin
}

// listeners selects the ports that a broker opens.
type listeners int

const (
	amqpOnly    listeners = iota
	withWeb               // also the management API and the metrics
	withStreams           // also the stream protocol
	withKafka             // also the stream protocol and Kafka's
	withShovels           // also the management API, to define shovels
	withPlugins           // also MQTT and STOMP, over TCP and WebSocket
	withAll               // every messaging protocol
)

// streamListener returns the configuration of a stream protocol listener, for both brokers.
func streamListener(port int) string {
	return "stream.listeners.tcp.1 = " + address(port) + "\nstream.advertised_host = localhost\n"
}

// leveret returns the product for a build of Leveret.
func leveret(name, binary string) *product {
	return &product{name: name, binary: binary, command: func(dir string, p ports) (*exec.Cmd, func(), error) {
		if _, err := os.Stat(binary); err != nil {
			return nil, nil, fmt.Errorf("%s: %w (run make build)", name, err)
		}
		cmd := exec.Command(binary, "server", "--data-dir", filepath.Join(dir, "data"),
			"--amqp", address(p.amqp), "--http", address(p.http), "--metrics", address(p.metrics),
			"--log-level", "warn")
		if p.shovels {
			cmd.Env = append(os.Environ(), "RABBITMQ_ENABLED_PLUGINS=rabbitmq_shovel")
		}
		if p.mqtt == 0 {
			return cmd, nil, nil
		}
		config := filepath.Join(dir, "leveret.conf")
		cmd.Args = append(cmd.Args, "--config", config)
		cmd.Env = append(os.Environ(), "RABBITMQ_ENABLED_PLUGINS="+pluginsEnabled)
		return cmd, nil, os.WriteFile(config, []byte(pluginConfig(p)), 0o600)
	}}
}

// A broker is a process of a product, with its data directory. It can be restarted.
type broker struct {
	product *product
	dir     string
	ports
	cmd       *exec.Cmd
	cleanup   func()
	log       bytes.Buffer
	exited    chan struct{} // closed when the process has exited
	suspended bool
}

// channel opens an AMQP connection with one channel. Close the connection after
// use.
func (b *broker) channel() (*amqp.Connection, *amqp.Channel, error) {
	c, err := amqp.Dial(b.uri())
	if err != nil {
		return nil, nil, err
	}
	ch, err := c.Channel()
	if err != nil {
		c.Close()
		return nil, nil, err
	}
	return c, ch, nil
}

func address(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

func (b *broker) uri() string { return "amqp://guest:guest@" + address(b.amqp) + "/" }

func (b *broker) pid() int { return b.cmd.Process.Pid }

// portsTried counts the candidates of freePort.
var portsTried atomic.Int64

// freePort returns an unused port below Linux's ephemeral range. A port that the kernel chooses could be chosen again,
// for another node or an outgoing connection, before the broker listens on it.
func freePort() (port int, err error) {
	const first, count = 10_000, 20_000
	for range count {
		port = first + int((int64(os.Getpid())*997+portsTried.Add(1))%count)
		var l net.Listener
		if l, err = net.Listen("tcp", address(port)); err == nil {
			return port, l.Close()
		}
	}
	return 0, err
}

// newBroker starts a product on an empty directory.
func newBroker(ctx context.Context, p *product, scratch string, with listeners) (*broker, error) {
	dir, err := os.MkdirTemp(scratch, "broker-")
	if err != nil {
		return nil, err
	}
	b := &broker{product: p, dir: dir}
	free := []*int{&b.amqp}
	switch with {
	case withWeb:
		free = append(free, &b.http, &b.metrics)
	case withStreams:
		free = append(free, &b.stream)
	case withKafka:
		free = append(free, &b.stream, &b.kafka)
	case withPlugins:
		free = append(free, &b.mqtt, &b.stomp, &b.webMQTT, &b.webSTOMP)
	case withAll:
		free = append(free, &b.stream, &b.kafka, &b.mqtt, &b.stomp, &b.webMQTT, &b.webSTOMP)
	case withShovels:
		free, b.shovels = append(free, &b.http), true
	}
	for _, port := range free {
		if *port, err = freePort(); err != nil {
			return nil, err
		}
	}
	if _, err := b.start(ctx); err != nil {
		return nil, errors.Join(err, b.remove())
	}
	return b, nil
}

// startTimeout bounds a startup, which may have to recover a large backlog.
const startTimeout = 3 * time.Minute

// start starts the process and returns how long it took to respond on its AMQP port.
func (b *broker) start(ctx context.Context) (time.Duration, error) {
	cmd, cleanup, err := b.product.command(b.dir, b.ports)
	if err != nil {
		return 0, err
	}
	b.log.Reset()
	b.cmd, b.cleanup, b.exited = cmd, cleanup, make(chan struct{})
	cmd.Stdout, cmd.Stderr = &b.log, &b.log
	cmd.Dir = b.dir
	// so that signals reach both the wrapper script and the node
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return 0, fmt.Errorf("start %s: %w", b.product.name, err)
	}
	go func() { // stop and kill wait for this goroutine
		_ = cmd.Wait()
		close(b.exited)
	}()
	if err := b.await(ctx, began.Add(startTimeout)); err != nil {
		return 0, errors.Join(fmt.Errorf("%s: %w", b.product.name, err), b.kill(), fmt.Errorf("broker output: %s", b.log.String()))
	}
	return time.Since(began), nil
}

// await waits until the broker responds on its AMQP port, and has opened the ports of its other protocols.
func (b *broker) await(ctx context.Context, until time.Time) error {
	accepts, first := acceptsAMQP, b.amqp
	others := []int{b.stream, b.kafka, b.mqtt, b.stomp, b.webMQTT, b.webSTOMP}
	switch {
	case b.product.isNATS:
		accepts, others = acceptsTCP, nil
	case b.product.isMosquitto:
		accepts, first, others = acceptsTCP, b.mqtt, []int{b.webMQTT}
	}
	isClosed := func(port int) bool { return port != 0 && !acceptsTCP(address(port)) }
	for {
		if accepts(address(first)) && !slices.ContainsFunc(others, isClosed) {
			return nil
		}
		select {
		case <-b.exited:
			return errors.New("exited before it accepted AMQP")
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Millisecond):
		}
		if time.Now().After(until) {
			return fmt.Errorf("did not accept AMQP within %v", startTimeout)
		}
	}
}

func acceptsTCP(addr string) bool {
	c, err := net.DialTimeout("tcp", addr, time.Second)
	return err == nil && c.Close() == nil
}

// acceptsAMQP reports whether a broker replies to the protocol header with a method frame.
func acceptsAMQP(addr string) bool {
	c, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return false
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(startTimeout)) // a failure surfaces in Write or Read
	if _, err := c.Write([]byte("AMQP\x00\x00\x09\x01")); err != nil {
		return false
	}
	first := make([]byte, 1)
	_, err = c.Read(first)
	return err == nil && first[0] == 1
}

// signal sends a signal to the process and its children.
func (b *broker) signal(s syscall.Signal) error {
	if err := syscall.Kill(-b.pid(), s); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("signal %s: %w", b.product.name, err)
	}
	return nil
}

// suspend stops the process until resume is called, so that it uses no CPU while another broker is
// measured.
func (b *broker) suspend() error {
	b.suspended = true
	return b.signal(syscall.SIGSTOP)
}

func (b *broker) resume() error {
	b.suspended = false
	return b.signal(syscall.SIGCONT)
}

// kill kills the process and waits for it to exit.
func (b *broker) kill() error {
	err := b.signal(syscall.SIGKILL)
	<-b.exited
	if b.cleanup != nil {
		b.cleanup()
	}
	return err
}

// stop shuts the broker down, and kills it if that takes more than 20 s.
func (b *broker) stop() error {
	if b.suspended {
		if err := b.resume(); err != nil {
			return err
		}
	}
	if err := b.signal(syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-b.exited:
	case <-time.After(20 * time.Second):
	}
	return b.kill()
}

// remove deletes the data directory.
func (b *broker) remove() error { return os.RemoveAll(b.dir) }

// diskUse returns the disk space that the broker's files occupy, in bytes. It ignores files that
// are deleted during the walk.
func (b *broker) diskUse() (total int64) {
	_ = filepath.WalkDir(b.dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil
		}
		if info, err := d.Info(); err == nil {
			if s, ok := info.Sys().(*syscall.Stat_t); ok {
				total += s.Blocks * 512
			}
		}
		return nil
	})
	return total
}

// tool runs a CLI tool against a Leveret node, and returns its output.
func (b *broker) tool(ctx context.Context, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, b.product.binary, append(args, "--data-dir", filepath.Join(b.dir, "data"))...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%v: %w: %s", args, err, &stderr)
	}
	return out, err
}

// pickCount returns the number of operations to run: fast for Leveret and slow for the others.
func (b *broker) pickCount(slow, fast int) int {
	if !b.product.isLeveret() {
		return slow
	}
	return fast
}
