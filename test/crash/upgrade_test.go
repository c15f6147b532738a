package crash

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/olddata"
)

// TestUpgrade lets each release write a data directory, which the current version takes over after a
// stop, a kill, or through a backup. A random workload with restarts then keeps using the old data.
// LEVERET_UPGRADE_SEED selects another workload.
//
//tier:full (91e9dbe|bb65c89|9b2fe6a0)/stopped
func TestUpgrade(t *testing.T) {
	if harness.External() {
		t.Skip("this test does not apply to an external broker")
	}
	t.Parallel()
	seed, _ := strconv.ParseUint(os.Getenv("LEVERET_UPGRADE_SEED"), 10, 64) // 0 if unset
	for r, release := range harness.Releases {
		for h, handover := range handovers {
			t.Run(release+"/"+handover, func(t *testing.T) {
				old := harness.Released(t, release)
				b := harness.StartWith(t, harness.Options{Binary: old})
				m := &upgradeModel{t: t, random: rand.New(rand.NewPCG(seed, uint64(3*r+h))),
					queues: map[string][]string{}}
				m.work(b, 60)
				b = handOver(t, b, handover, harness.Options{Binary: old})
				for range 4 {
					b.Start()
					m.work(b, 15)
					if m.random.IntN(2) == 0 {
						b.Stop()
					} else {
						b.Kill()
					}
				}
				b.Start()
				m.verifyAll(b)
			})
		}
	}
}

// TestUpgradeAllFeatures lets a release write the data of every protocol and work queue feature. The current version
// takes it over, adds to it before a kill and before a stop, and reads everything back.
//
//tier:full 9b2fe6a0/stopped
func TestUpgradeAllFeatures(t *testing.T) {
	if harness.External() {
		t.Skip("this test does not apply to an external broker")
	}
	t.Parallel()
	for _, release := range harness.Releases[slices.Index(harness.Releases, harness.Release3):] {
		for _, handover := range handovers {
			t.Run(release+"/"+handover, func(t *testing.T) {
				t.Parallel()
				n, arguments := serveAllProtocols(t)
				o := harness.Options{Binary: harness.Released(t, release), Arguments: arguments}
				b := harness.StartWith(t, o)
				n.AMQP = b.Address()
				data := olddata.Write(t, n, release)
				b = handOver(t, b, handover, o)
				n.AMQP, n.Restored = b.Address(), handover == "backup"
				for _, end := range []func(){b.Kill, b.Stop} {
					b.Start()
					data.Extend(t, n)
					end()
				}
				b.Start()
				data.Verify(t, n)
			})
		}
	}
}

// serveAllProtocols returns an address for each listener except AMQP, and the broker's arguments that open them.
func serveAllProtocols(t *testing.T) (olddata.Node, []string) {
	config := "enabled_plugins = " + olddata.Plugins + "\nkafka.allow_anonymous = true\n"
	listen := func(protocol string) string {
		address := "127.0.0.1:" + testkit.ReservePort(t)
		config += protocol + ".listeners.tcp.default = " + address + "\n"
		return address
	}
	n := olddata.Node{HTTP: "127.0.0.1:" + testkit.ReservePort(t), Stream: listen("stream"), Kafka: listen("kafka"),
		MQTT: listen("mqtt"), STOMP: listen("stomp")}
	file := filepath.Join(t.TempDir(), "leveret.conf")
	testkit.Check(t, os.WriteFile(file, []byte(config), 0o600))
	return n, []string{"--config", file, "--http", n.HTTP}
}

// handovers are the ways in which the current version gets the data of a release.
var handovers = []string{"stopped", "killed", "backup"}

// handOver ends a release that was started with o. It returns a broker of the current version that has the data and is
// not started. The release takes the backup, and the current version restores it.
func handOver(t *testing.T, b *harness.Broker, handover string, o harness.Options) *harness.Broker {
	switch handover {
	case "stopped":
		b.Stop()
	case "killed":
		b.Kill()
	case "backup":
		file, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
		for _, cmd := range []*exec.Cmd{
			exec.Command(o.Binary, "ctl", "--data-dir", b.Dir(), "backup", file),
			harness.Command(t, "ctl", "restore", file, "--data-dir", dir),
		} {
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%s: %v\n%s", cmd, err, out)
			}
		}
		b.Kill()
		b = harness.Prepare(t, harness.Options{Dir: dir, Arguments: o.Arguments})
	}
	b.UseBinary("")
	return b
}

// upgradeModel holds the confirmed messages that each queue must contain, in order. A queue's name
// begins with its type.
type upgradeModel struct {
	t      *testing.T
	random *rand.Rand
	queues map[string][]string
	serial int
}

// work declares a queue of each type and then runs random operations. All of them are durable when it
// returns.
func (m *upgradeModel) work(b *harness.Broker, operations int) {
	c := client.Open(m.t, b.URL())
	defer c.Close()
	var last string
	for _, kind := range []string{"stream", "quorum", "classic"} {
		m.serial++
		last = fmt.Sprint(kind, "-", m.serial)
		c.Declare(last, true, amqp.Table{"x-queue-type": kind})
		m.publish(c, last, 5)
	}
	for range operations {
		names := slices.Sorted(maps.Keys(m.queues))
		name := names[m.random.IntN(len(names))]
		switch n := m.random.IntN(20); {
		case n < 13:
			m.publish(c, name, 1+m.random.IntN(30))
		case n < 19 && !strings.HasPrefix(name, "stream"):
			m.consume(c, name, m.random.IntN(len(m.queues[name])/2+1))
		case n == 19 && name != last && len(names) > 6:
			if _, err := c.QueueDelete(name, false, false, false); err != nil {
				m.t.Fatal(err)
			}
			delete(m.queues, name)
		}
	}
	m.publish(c, last, 1) // its confirm also syncs the acknowledgements before it
}

// publish sends messages, some of them large enough that the log spans several segments.
func (m *upgradeModel) publish(c *client.Channel, name string, count int) {
	var bodies []string
	for range count {
		m.serial++
		size := m.random.IntN(200)
		if m.random.IntN(25) == 0 {
			size = m.random.IntN(1 << 20)
		}
		bodies = append(bodies, fmt.Sprint(m.serial, " ", strings.Repeat(string(rune('a'+m.serial%26)), size)))
	}
	c.Publish(name, amqp.Persistent, bodies...)
	m.queues[name] = append(m.queues[name], bodies...)
}

func (m *upgradeModel) consume(c *client.Channel, name string, count int) {
	for range count {
		m.expectNext(name, c.Pull(name))
	}
}

func (m *upgradeModel) expectNext(name string, d amqp.Delivery) {
	if want := m.queues[name][0]; string(d.Body) != want {
		m.t.Fatalf("queue %s delivered %.20q (%d bytes), want %.20q (%d bytes)", name, d.Body, len(d.Body), want, len(want))
	}
	m.queues[name] = m.queues[name][1:]
	if err := d.Ack(false); err != nil {
		m.t.Fatal(err)
	}
}

// verifyAll checks that each queue holds exactly the messages of the model.
func (m *upgradeModel) verifyAll(b *harness.Broker) {
	c := client.Open(m.t, b.URL())
	for name, want := range m.queues {
		if ready, _ := c.Ready(name); ready != len(want) {
			m.t.Fatalf("queue %s has %d messages, want %d", name, ready, len(want))
		}
		if !strings.HasPrefix(name, "stream") {
			m.consume(c, name, len(want))
			continue
		}
		c.Prefetch(len(want))
		deliveries := c.Subscribe(name, "", false, amqp.Table{"x-stream-offset": "first"})
		for _, d := range client.Take(m.t, deliveries, len(want)) {
			m.expectNext(name, d)
		}
	}
}
