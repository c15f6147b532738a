package contract_test

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/memorylog"
)

// These tests cover the rules of the connection lifecycle for every protocol. They use the default timeouts.

// simulateAll runs test in virtual time for each protocol to which it applies. log receives the front end's warnings.
func simulateAll(t *testing.T, applies func(protocol) bool, test func(*testing.T, *node, protocol, logLines)) {
	for i, p := range protocols {
		if !applies(p) {
			continue
		}
		t.Run(p.label, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := make(logLines, 100)
				warnings := slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn})
				p := protocolsWith(slog.New(categorized{warnings}))[i]
				p.piped = true
				test(t, startNodeWith(t, p, broker.Options{}, p), p, log)
			})
		})
	}
}

// categorized drops the lines of a logger that has not been given its category with With, where the node looks for it.
type categorized struct{ slog.Handler }

func (categorized) Handle(context.Context, slog.Record) error { return nil }

func always(protocol) bool { return true }

// hasLargeFrames excludes the example protocol.
func hasLargeFrames(p protocol) bool { return p.label != "line" }

// expectLine checks that one of the lines logged so far contains text.
func (l logLines) expectLine(t *testing.T, text string) {
	t.Helper()
	var all string
	for synctest.Wait(); len(l) > 0; {
		all += <-l
	}
	if !strings.Contains(all, text) {
		t.Errorf("the log has %q, want %q", all, text)
	}
}

func TestLoginTimeout(t *testing.T) {
	simulateAll(t, always, func(t *testing.T, n *node, p protocol, log logLines) {
		n.connect(p, "guest")
		begin := time.Now()
		if _, _ = io.Copy(io.Discard, n.dialTCP(p.label)); time.Since(begin) != 10*time.Second {
			t.Errorf("closed after %v, want 10s", time.Since(begin))
		}
		log.expectLine(t, "closing ")
		n.expectAfter(time.Minute, 1)
	})
}

func TestRefusedLoginKeepsItsConnection(t *testing.T) {
	simulateAll(t, always, func(t *testing.T, n *node, p protocol, log logLines) {
		begin := time.Now()
		c := n.dial(p, "guest", "wrong")
		if c.expect("error 403"); p.refusesImmediately {
			c.expect("error 320")
		}
		if time.Since(begin) != 3*time.Second {
			t.Errorf("closed after %v, want 3s", time.Since(begin))
		}
		log.expectLine(t, "invalid credentials")
	})
}

// A reader that an alarm has stopped must still notice that its connection has to close.
func TestBlockedPublisherIsClosed(t *testing.T) {
	for _, p := range protocols {
		p.piped = true
		for name, after := range map[string]time.Duration{"forced": 0, "expired": 20 * time.Second} {
			t.Run(name+"/"+p.label, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := startNodeWith(t, p, broker.Options{Auth: expiringLogins{lifetime: 20 * time.Second}}, p)
					c, begin := n.connect(p, "guest"), time.Now()
					n.broker.Alarms.Set(broker.DiskAlarm, true)
					if c.publish("q", "blocked"); p.hasChannels() {
						c.expect("blocked low on disk")
					}
					if synctest.Wait(); name == "forced" {
						n.registry.CloseConnections("test")
					}
					if c.expect("error 320"); time.Since(begin) != after {
						t.Errorf("closed after %v, want %v", time.Since(begin), after)
					}
				})
			})
		}
	}
}

// slowConn holds back what a client writes beyond a limit.
type slowConn struct {
	net.Conn
	mu    sync.Mutex // guards the following fields
	limit int        // how many more bytes pass
	held  []byte
}

func (c *slowConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	n := min(len(b), c.limit)
	c.limit, c.held = c.limit-n, append(c.held, b[n:]...)
	c.mu.Unlock()
	if n == 0 {
		return len(b), nil
	}
	_, err := c.Conn.Write(b[:n])
	return len(b), err
}

func (c *slowConn) holdAfter(limit int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.limit = limit
}

// release sends up to n of the held bytes.
func (c *slowConn) release(n int) {
	c.mu.Lock()
	b := c.held[:min(n, len(c.held))]
	c.held = c.held[len(b):]
	c.mu.Unlock()
	_, _ = c.Conn.Write(b) // the client reports a closed connection
}

func (n *node) connectSlow(p protocol, keepAlive uint16) (*client, *slowConn) {
	nc := &slowConn{Conn: n.dialTCP(p.label), limit: math.MaxInt}
	c := n.login(p, &client{t: n.t, nc: nc, events: make(chan string, 100), keepAlive: keepAlive}, "guest", "guest")
	c.expect("open")
	return c, nc
}

func TestSilentClientIsClosed(t *testing.T) {
	simulateAll(t, func(p protocol) bool { return p.heartbeats }, func(t *testing.T, n *node, p protocol, _ logLines) {
		n.connect(p, "guest") // has no heartbeats
		_, nc := n.connectSlow(p, 10)
		nc.holdAfter(0)
		n.expectAfter(14*time.Second, 2)
		n.expectAfter(12*time.Second, 1)
		n.expectAfter(time.Hour, 1)
	})
}

// beginLargeMessage sends a third of a message of 3 MiB, which exhausts the budget for partly received messages.
func (n *node) beginLargeMessage(p protocol) (*client, *slowConn) {
	n.broker.SetMaxMessageSize(4 << 20)
	n.broker.Budgets.SetWatermark(1 << 20)
	c, nc := n.connectSlow(p, 0)
	nc.holdAfter(1 << 20)
	c.publish("q", strings.Repeat("x", 3<<20))
	n.expectPartialAfter(0, true)
	return c, nc
}

// expectPartialAfter lets time pass, and checks whether the node still holds the message of beginLargeMessage.
func (n *node) expectPartialAfter(d time.Duration, want bool) {
	n.t.Helper()
	<-time.After(d)
	if synctest.Wait(); n.broker.Budgets.PartialBodies.Exhausted() != want {
		n.t.Fatalf("the unfinished message counts in the budget: %t, want %t", !want, want)
	}
}

func TestStalledLargeMessageIsDroppedWhenLowOnMemory(t *testing.T) {
	simulateAll(t, hasLargeFrames, func(t *testing.T, n *node, p protocol, _ logLines) {
		n.beginLargeMessage(p)
		n.broker.Alarms.Set(broker.MemoryAlarm, true)
		n.expectPartialAfter(4*time.Second, true)
		n.expectPartialAfter(62*time.Second, false)
	})
}

func TestSlowLargeMessage(t *testing.T) {
	for name, c := range map[string]struct {
		lowOnMemory bool
		perSecond   int
		kept        bool
	}{"trickle": {false, 3 << 10, true}, "trickle during alarm": {true, 3 << 10, false},
		"steady during alarm": {true, 12 << 10, true}} {
		t.Run(name, func(t *testing.T) {
			simulateAll(t, hasLargeFrames, func(t *testing.T, n *node, p protocol, _ logLines) {
				_, nc := n.beginLargeMessage(p)
				n.broker.Alarms.Set(broker.MemoryAlarm, c.lowOnMemory)
				second := time.Second
				if p.label == "kafka" { // its Timeouts.Body is 5 s
					second /= 12
				}
				for range 130 {
					<-time.After(second)
					nc.release(c.perSecond)
				}
				n.expectPartialAfter(0, c.kept)
			})
		})
	}
}

// slowBackend takes loginTime for a login, and checkTime for an access check. Its logins never expire.
type slowBackend struct {
	expiringLogins
	token
	loginTime, checkTime time.Duration
}

func (b slowBackend) Login(_ context.Context, a broker.LoginAttempt) (*broker.User, error) {
	<-time.After(b.loginTime)
	return broker.NewExternalUser(a.User, nil, b), nil
}

func (b slowBackend) Authorize(context.Context, broker.AccessRequest) error {
	<-time.After(b.checkTime)
	return nil
}

func (slowBackend) NonBlocking() bool { return false }

func TestSlowBackendDoesNotCountAgainstLoginTimeout(t *testing.T) {
	for _, p := range protocols {
		p.piped = true
		t.Run(p.label, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				startNodeWith(t, p, broker.Options{Auth: slowBackend{loginTime: 11 * time.Second}}, p).connect(p, "guest")
			})
		})
	}
}

func TestSettleWaitsForCommandsOnHelperGoroutines(t *testing.T) {
	for _, p := range []protocol{kafkaProtocol(quiet), streamProtocol(quiet)} {
		p.piped = true
		t.Run(p.label, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startNodeWith(t, p, broker.Options{Auth: slowBackend{checkTime: time.Second}}, p)
				c, begin := n.connect(p, "guest"), time.Now()
				go c.publish("q", "m") // ends when the server reads again
				synctest.Wait()
				if n.registry.Settle(); time.Since(begin) < time.Second || time.Since(begin) >= 5*time.Second {
					t.Errorf("Settle returned after %v, want the time of the access checks", time.Since(begin))
				}
				c.expect("confirm 1")
			})
		})
	}
}

func TestClientThatKeepsMemoryAlarmByNotReadingIsClosed(t *testing.T) {
	simulateAll(t, always, func(t *testing.T, n *node, p protocol, _ logLines) {
		n.broker.SetMaxMessageSize(1 << 20)
		n.broker.Budgets.SetWatermark(64 << 10)
		n.connectAndStopReading(p, func(c *client) { c.consume("q") })
		publisher := n.connect(p, "guest")
		for i := range 8 {
			publisher.publish("q", strings.Repeat("x", 60<<10))
			publisher.expect(fmt.Sprint("confirm ", i+1))
		}
		synctest.Wait()
		n.broker.Alarms.Set(broker.MemoryAlarm, true)
		n.expectAfter(59*time.Second, 2)
		n.expectAfter(2*time.Second, 1)
	})
}

// Kafka has no consumers, and MQTT's subscriptions have a limit of their own. See also TestSTOMPConsumerLimit.
func TestConsumerLimit(t *testing.T) {
	for _, p := range protocols {
		if want := map[string]string{"amqp091": "error 530", "amqp10": "error 530", "stream": "error 406"}[p.label]; want != "" {
			t.Run(p.label, func(t *testing.T) {
				n := startNodeWith(t, p, broker.Options{Limits: broker.NodeLimits{ConsumersPerChannel: 1}}, p)
				c := n.connect(p, "guest")
				c.consume("q")
				c.consume("q")
				c.expect(want)
			})
		}
	}
}

// A stream cannot requeue or dead-letter.
func TestAMQPRefusesRejectOnStream(t *testing.T) {
	p := amqpProtocol(quiet)
	n := startNodeWith(t, protocol{pulls: true}, broker.Options{}, p)
	conn, err := amqp091.Dial("amqp://" + n.addrs[p.label])
	n.check(err)
	defer conn.Close()
	ch, err := conn.Channel()
	n.check(err)
	closed := ch.NotifyClose(make(chan *amqp091.Error, 1))
	n.check(ch.Qos(1, 0, false))
	deliveries, err := ch.Consume("q", "", false, false, false, false, nil)
	n.check(cmp.Or(err, ch.Publish("", "q", false, false, amqp091.Publishing{})))
	n.check((<-deliveries).Reject(true))
	if e := <-closed; e.Code != amqp091.NotImplemented {
		t.Errorf("got %v, want 540 NOT_IMPLEMENTED", e)
	}
}

// AMQP 0-9-1 has RabbitMQ's log lines instead.
func TestRoutineClosesLogNoWarning(t *testing.T) {
	applies := func(p protocol) bool { return p.label != "amqp091" }
	simulateAll(t, applies, func(t *testing.T, n *node, p protocol, log logLines) {
		n.dialTCP(p.label).Close() // a health check
		c := n.connect(p, "guest")
		synctest.Wait()
		n.registry.CloseConnections("test")
		c.expect("error 320")
		if synctest.Wait(); len(log) > 0 {
			t.Errorf("the log has %s", <-log)
		}
	})
}

// fullDisk is a message store that has no space for a large message until it is freed.
type fullDisk struct {
	*memorylog.LeaderLog
	freed  atomic.Bool
	refuse func() // raises the disk alarm
}

func (*fullDisk) Durable() uint64                                    { return math.MaxInt64 }
func (*fullDisk) Notify(uint64, interface{ OnDurable(uint64) }) bool { return true }
func (*fullDisk) TrySyncInline(uint64) bool                          { return false }
func (*fullDisk) Backlogged() bool                                   { return false }
func (*fullDisk) Admit(int) bool                                     { return true }
func (*fullDisk) ThrottleMove(int) bool                              { return false }
func (*fullDisk) Wait(int, <-chan struct{}) error                    { return nil }
func (*fullDisk) CanFit(int) bool                                    { return true }
func (*fullDisk) Release(int)                                        {}

func (d *fullDisk) Reserve(int) bool {
	if d.freed.Load() {
		return true
	}
	d.refuse()
	return false
}

func TestLargeMessageWaitsForDiskSpace(t *testing.T) {
	for _, p := range protocols {
		if p.piped = true; !hasLargeFrames(p) {
			continue
		}
		t.Run(p.label, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := &fullDisk{LeaderLog: memorylog.New().Lead()}
				n := startNodeWith(t, p, broker.Options{Log: disk}, p)
				disk.refuse = func() { n.broker.Alarms.Set(broker.DiskAlarm, true) }
				n.broker.SetMaxMessageSize(2 << 20)
				c := n.connect(p, "guest")
				if c.publish("q", strings.Repeat("x", 1<<20)); p.hasChannels() {
					c.expect("blocked low on disk")
				}
				if p.sessions { // a link cannot wait without its connection, so the message is refused
					c.expect("error 530")
					return
				}
				if n.expectAfter(5*time.Second, 1); len(c.events) > 0 {
					t.Fatalf("got %q while the disk is full", <-c.events)
				}
				disk.freed.Store(true)
				if n.broker.Alarms.Set(broker.DiskAlarm, false); p.hasChannels() {
					c.expect("unblocked", "confirm 1")
				} else {
					c.expect("confirm 1")
				}
			})
		})
	}
}
