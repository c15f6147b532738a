package contract_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/wstest"
)

// These tests cover the checks of the package documentation that TestContract has no events for, with MQTT and STOMP
// over both transports. They use the default timeouts, on a simulated clock and with pipes, which buffer nothing.

// over returns p, or its variant over WebSocket.
func (p protocol) over(web bool, o wstest.Options) protocol {
	if !web {
		return p
	}
	dial := p.dial
	o.Header = http.Header{"Host": {"localhost"}} // a pipe has no address
	p.name, p.label, p.web = "Web "+p.name, "web-"+p.label, true
	p.dial = func(c *client, user, password string) {
		upgraded, err := wstest.Upgrade(c.nc, o)
		if err != nil {
			c.t.Fatal(err)
		}
		c.nc = upgraded
		dial(c, user, password)
	}
	return p
}

// silentClose returns the delay after a refused login: none for TestContract, and the default for the tests here.
func silentClose(logger *slog.Logger) time.Duration {
	if logger == quiet {
		return 1
	}
	return 0
}

// simulate is simulateAll for MQTT and STOMP.
func simulate(t *testing.T, test func(t *testing.T, n *node, p protocol, log logLines)) {
	simulateAll(t, func(p protocol) bool { return p.terse }, test)
}

// expectAfter lets time pass, and checks how many connections are open then.
func (n *node) expectAfter(d time.Duration, open int) {
	n.t.Helper()
	<-time.After(d)
	if synctest.Wait(); len(n.connections()) != open {
		n.t.Fatalf("connections %+v, want %d", n.connections(), open)
	}
}

// A client that keeps sending must not extend its time to log in.
func TestClientThatNeverLogsInIsClosed(t *testing.T) {
	simulate(t, func(t *testing.T, n *node, p protocol, _ logLines) {
		unfinished := map[bool]string{true: "\x10\x7f", false: "CONNECT\n"}[p.topics] + strings.Repeat("x", 100)
		scripts := []string{"", unfinished}
		if p.web {
			request := wstest.Options{Subprotocols: []string{"mqtt"}}.Request("localhost")
			pings := strings.Repeat(string(wstest.Frame(wstest.Final|wstest.Ping, nil)), 100)
			scripts = []string{"", request[:len(request)-1], request + pings,
				request + string(wstest.Frame(wstest.Final|wstest.Binary, []byte(unfinished)))}
		}
		for _, script := range scripts {
			nc, begin := n.dialTCP(p.label), time.Now()
			go func() { // ends with the pipe; sends the last 100 bytes over 50 s
				slow := max(len(script)-100, 0)
				for _, err := io.WriteString(nc, script[:slow]); err == nil && slow < len(script); slow++ {
					<-time.After(500 * time.Millisecond)
					_, err = io.WriteString(nc, script[slow:slow+1])
				}
			}()
			if _, _ = io.Copy(io.Discard, nc); time.Since(begin) != 10*time.Second {
				t.Errorf("%.20q was closed after %v, want 10s", script, time.Since(begin))
			}
		}
		n.expectAfter(time.Second, 0)
	})
}

func TestRefusedLoginIsDelayedAndLogged(t *testing.T) {
	simulate(t, func(t *testing.T, n *node, p protocol, log logLines) {
		begin := time.Now()
		if n.dial(p, "guest", "hunter2").expect("error 403"); time.Since(begin) != 3*time.Second {
			t.Errorf("refused after %v, want 3s", time.Since(begin))
		}
		line := <-log
		if !strings.Contains(line, "user=guest") || !strings.Contains(line, "invalid credentials") ||
			strings.Contains(line, "hunter2") {
			t.Errorf("the log has %s", line)
		}
	})
}

// stoppableConn reads nothing more once stopped is set, apart from a read that has begun.
type stoppableConn struct {
	net.Conn
	stopped atomic.Bool
	done    <-chan struct{}
}

func (c *stoppableConn) Read(b []byte) (int, error) {
	if c.stopped.Load() {
		<-c.done
		return 0, net.ErrClosed
	}
	return c.Conn.Read(b)
}

// connectAndStopReading calls prepare after the login.
func (n *node) connectAndStopReading(p protocol, prepare func(*client)) *client {
	nc := &stoppableConn{Conn: n.dialTCP(p.label), done: n.t.Context().Done()}
	c := n.login(p, &client{t: n.t, nc: nc, events: make(chan string, 1000)}, "guest", "guest")
	c.expect("open")
	prepare(c)
	synctest.Wait()
	nc.stopped.Store(true)
	return c
}

func TestConsumerThatNeverReadsIsClosed(t *testing.T) {
	simulate(t, func(t *testing.T, n *node, p protocol, log logLines) {
		const messages, size = 40, 200 << 10
		n.broker.SetMaxMessageSize(1 << 20)
		n.connectAndStopReading(p, func(c *client) { c.consume("q") })
		publisher := n.connect(p, "guest")
		for i := range messages {
			publisher.publish("q", strings.Repeat("x", size))
			publisher.expect(fmt.Sprint("confirm ", i+1))
			synctest.Wait() // a write that begins after the buffer has filled would grant the client another minute
		}
		n.expectAfter(59*time.Second, 2)
		if pending := n.registry.Wire()["/"].Pending; pending > 1<<20 {
			t.Errorf("%d bytes of output are buffered", pending)
		}
		n.expectAfter(10*time.Second, 1)
		if got := n.declareQueue(); got.Messages != messages {
			t.Errorf("queue %+v, want all messages requeued", got)
		}
		if line := <-log; !strings.Contains(line, "has not read") {
			t.Errorf("the log has %s", line)
		}
	})
}

// The server must stop reading the requests of a client that does not read the responses.
func TestRequesterThatNeverReadsIsClosed(t *testing.T) {
	simulate(t, func(t *testing.T, n *node, p protocol, _ logLines) {
		request := "\xc0\x00" // PINGREQ
		if !p.topics {
			request = "SEND\ndestination:/reply-queue/nowhere\nreceipt:" + strings.Repeat("r", 100) + "\n\n\x00"
		}
		n.broker.Budgets.SetWatermark(1 << 20) // so that less output is needed to reach the limit
		c, requests := n.connectAndStopReading(p, func(*client) {}), strings.Repeat(request, 32<<10/len(request))
		for sent := 0; ; sent += len(requests) {
			if _, err := io.WriteString(c.nc, requests); err != nil {
				break
			}
			if sent > 8<<20 {
				t.Fatalf("the server has read %d bytes, and buffers %+v", sent, n.registry.Wire())
			}
		}
		n.expectAfter(0, 0)
	})
}

func TestPartialMessageCountsInBudget(t *testing.T) {
	simulate(t, func(t *testing.T, n *node, p protocol, _ logLines) {
		const size = 2 << 20
		n.broker.SetMaxMessageSize(2 * size)
		n.broker.Budgets.SetWatermark(1 << 20)
		budget, c := &n.broker.Budgets.PartialBodies, n.connect(p, "guest")
		io.WriteString(c.nc, p.beginPublish(size)+strings.Repeat("x", size/2))
		if synctest.Wait(); !budget.Exhausted() {
			t.Error("an unfinished message does not count in the budget")
		}
		c.nc.Close()
		if synctest.Wait(); budget.Exhausted() {
			t.Error("an unfinished message still counts after its connection has closed")
		}

		n.broker.SetMaxMessageSize(maxMessageBytes)
		c = n.connect(p, "guest")
		io.WriteString(c.nc, p.beginPublish(size)+strings.Repeat("x", size/2))
		c.expect("error 406")
	})
}

// During an alarm the server holds a bounded amount of a publisher's data, and does not miss its heartbeats.
func TestAlarmStopsReadingFromPublisher(t *testing.T) {
	simulate(t, func(t *testing.T, n *node, p protocol, _ logLines) {
		const messages = 900
		c := &client{t: t, nc: n.dialTCP(p.label), events: make(chan string, messages), keepAlive: 10}
		n.login(p, c, "guest", "guest").expect("open")
		n.broker.Alarms.Set(broker.MemoryAlarm, true)
		var sent atomic.Int32
		go func() { // ends with the alarm
			for ; sent.Load() < messages; sent.Add(1) {
				c.publish("q", strings.Repeat("x", 900))
			}
		}()
		n.expectAfter(10*time.Minute, 1)
		if got := n.declareQueue().Messages; got != 0 || sent.Load() > messages/2 {
			t.Errorf("%d messages were read and %d were published during the alarm", sent.Load(), got)
		}
		n.broker.Alarms.Set(broker.MemoryAlarm, false)
		for i := range messages {
			c.expect(fmt.Sprint("confirm ", i+1))
		}
	})
}

// A name of 257 bytes would be stored as "q".
func TestLongRoutingKeyIsRefused(t *testing.T) {
	// AMQP 0-9-1 cannot encode one, and streams have none. See also TestAMQP10RefusesLongNames.
	applies := func(p protocol) bool { return p.terse || p.label == "line" }
	simulateAll(t, applies, func(t *testing.T, n *node, p protocol, _ logLines) {
		c := n.connect(p, "guest")
		c.publish(strings.Repeat("q", 257), "m")
		c.expect("error 406")
	})
}

func TestTracing(t *testing.T) {
	for _, p := range protocols {
		if p.pulls { // as in RabbitMQ, streams are not traced
			continue
		}
		t.Run(p.label, func(t *testing.T) {
			n := startNode(t, p)
			n.startTracing()
			s := n.connectAMQP10().Begin()
			published := n.link(s.Receiver("/exchange/amq.rabbitmq.trace/publish.#"))
			delivered := n.link(s.Receiver("/exchange/amq.rabbitmq.trace/deliver." + n.queue))
			c := n.connect(p, "guest")
			c.consume("q")
			c.publish("q", "traced")
			c.expect("confirm 1", "message 1 traced")
			n.receive(published, "traced")
			n.receive(delivered, "traced")
		})
	}
}

func (n *node) startTracing() {
	_, err := n.broker.VHosts.Put(context.Background(), broker.VHostOptions{Name: "/", Tracing: new(true)})
	n.check(err)
}
